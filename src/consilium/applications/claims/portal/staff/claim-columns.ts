// The columns from which each worklist of claims chooses.

import { html, nothing, type TemplateResult } from "lit";
import { type Column, formatDate, formatTime, t, tag, type Tone } from "consilium-web/portal/parts/kit.ts";
import { reasonText, wholeUnits } from "../words.ts";
import type { Claim, Status } from "./types.ts";

const TONES: Partial<Record<Status, Tone>> = { open: "info", appealed: "info", pended: "warning", granted: "good", paid: "good", denied: "bad", failed: "bad" };
/** The denials that a corrected claim can resolve. The others need an appeal. */
const NEXT_STEPS: Record<string, string | undefined> = {
  "no-authorisation": "authorise", "card-replaced": "card", "another-person": "card", "another-payer": "card", "not-in-force": "card",
  "not-covered": "checkCode", "too-late": "appeal", "too-soon": "appeal", "used-up": "appeal", "no-evidence": "evidence",
};

export const isPartlyDenied = ({ status, reasons }: Claim): boolean => (status === "granted" || status === "paid") && reasons.length > 0;

export function statusText(claim: Claim): string {
  const isAuthorised = claim.use !== "claim" && claim.status === "granted";
  const text = t(`claims.status.${isAuthorised ? "authorised" : claim.status}`);
  return isPartlyDenied(claim) ? t("claims.status.inPart", { status: text }) : text;
}

export const statusTag = (claim: Claim): TemplateResult => tag(statusText(claim), isPartlyDenied(claim) ? "warning" : TONES[claim.status]);

/** Advises the clerk what to do about a denial. */
export function nextStep({ status, reasons }: Claim): string {
  const known = reasons.map((reason) => NEXT_STEPS[reason.replace("urn:consilium:claims|", "")]).find(Boolean);
  return t(`denials.next.${known ?? (status === "failed" ? "correct" : "either")}`);
}

export function moneyColumn<Row>(label: string, amount: (row: Row) => number | null, currency: (row: Row) => string): Column<Row> {
  const value = (row: Row): number | null => {
    const minorUnits = amount(row);
    return minorUnits === null ? null : wholeUnits(minorUnits, currency(row));
  };
  return { label, type: "money", currency, value };
}

export function deadline({ due_ms: dueMs, use }: Claim): unknown {
  if (dueMs === null) return "";
  return html`${(use === "urgent" ? formatTime : formatDate)(dueMs)} ${dueMs < Date.now() ? tag(t("claims.overdue"), "bad") : nothing}`;
}

const withNote = (text: unknown, note: string): TemplateResult => html`${text}<span class="cell-note">${note}</span>`;

function allColumns() {
  const amount = (name: "charged" | "paid" | "patient_share"): Column<Claim> => moneyColumn(t(`claims.${name}`), (row) => row[name], (row) => row.currency);
  return {
    patient: { label: t("claims.patient"), value: (row) => row.patient },
    number: { label: t("claims.number"), type: "code", value: (row) => row.number },
    payer: { label: t("claims.payer"), filter: true, value: (row) => row.payer },
    provider: { label: t("claims.provider"), filter: true, value: (row) => row.provider },
    use: { label: t("claims.use"), value: (row) => t(`claims.use.${row.use}`) },
    services: { label: t("claims.services"), value: (row) => row.services.join(", "),
      render: (row) => withNote(row.services.join(", "), row.use === "claim" ? row.number : `${row.number} · ${t(`claims.use.${row.use}`)}`) },
    day: { label: t("claims.day"), type: "date", value: (row) => row.service_day },
    submitted: { label: t("claims.submitted"), type: "date", value: (row) => row.submitted_ms },
    due: { label: t("claims.due"), type: "date", value: (row) => row.due_ms, render: deadline },
    charged: amount("charged"),
    paid: amount("paid"),
    share: amount("patient_share"),
    currency: { label: t("claims.currency"), value: (row) => row.currency },
    status: { label: t("claims.status"), filter: true, value: statusText, render: statusTag },
    reasons: { label: t("claims.reason"), value: (row) => row.reasons.map(reasonText).join(" ") },
    next: { label: t("denials.next"), value: (row) => (row.reasons.length && row.due_ms === null ? nextStep(row) : "") },
  } satisfies Record<string, Column<Claim>>;
}

export type ColumnName = keyof ReturnType<typeof allColumns>;

/** Returns the named columns for display, followed by the others for the search and the export. */
export function claimColumns(...shown: ColumnName[]): Column<Claim>[] {
  const all: Record<ColumnName, Column<Claim>> = allColumns();
  const hidden = (Object.keys(all) as ColumnName[]).filter((name) => !shown.includes(name) && name !== "next");
  return [...shown.map((name) => all[name]), ...hidden.map((name) => ({ ...all[name], exportOnly: true, filter: false }))];
}
