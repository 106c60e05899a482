// The list of coverages from which staff choose a patient.

import { html, nothing, type TemplateResult } from "lit";
import { type Api, form, InputError, t, tag, worklist } from "consilium-web/portal/parts/kit.ts";
import type { Member, Members, Side } from "./types.ts";

export const coverageTag = ({ status }: Member): TemplateResult => tag(t(`members.status.${status}`), status === "active" ? "good" : "bad");

/** Renders the list. Each row opens `page` for its coverage. */
export function memberList(api: Api, { rows, is_truncated: isTruncated }: Members, side: Side, page: string): TemplateResult {
  const find = async (number: string): Promise<void> => {
    const [member] = (await api.get<Members>("desk/members", { side, number })).rows;
    if (!member) throw new InputError(t("members.find.none"), "number");
    location.hash = `#/${page}/${member.id}`;
  };
  return html`${worklist<Member>({
    name: "members", caption: t("members.caption"), empty: t(`members.none.${side}`), rows, isTruncated,
    key: (row) => row.id, href: (row) => `#/${page}/${row.id}`, sort: { column: 0 },
    columns: [
      { label: t("claims.patient"), value: (row) => row.name },
      { label: t("claims.card.number"), type: "code", value: (row) => row.number },
      { label: t("claims.payer"), value: (row) => row.payer, filter: side === "provider", exportOnly: side === "payer" },
      { label: t("members.from"), type: "date", value: (row) => row.first_day },
      { label: t("members.until"), type: "date", value: (row) => row.last_day },
      { label: t("members.status"), filter: true, value: (row) => t(`members.status.${row.status}`), render: coverageTag },
    ],
  })}
  ${isTruncated ? form({ fields: [{ name: "number", label: t("claims.card.number") }], button: t("members.find"), submit: (values) => find(values.text("number")) }) : nothing}`;
}
