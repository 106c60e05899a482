// Reception's sharing desk: where a patient was found, and her choice (gateway/exchange/desk_routes.py).

import { html, nothing } from "lit";
import { actionButton, type Field, form, t, tag } from "consilium-web/portal/parts/kit.ts";
import { listed, moment } from "consilium-web/portal/parts/language.js";

interface Provider { name: string; state: string; time_ms: number | null; account?: string; linked_to?: string }
interface SharingForm { form: string; decision: string; state: string; chosen_ms: number; taken_by: string }

export interface SharingDesk {
  default: string | null;
  can_record: boolean;
  can_lift_refusal: boolean;
  choice: { decision: string; is_paused: boolean } | null;
  forms: SharingForm[];
  provider_names: Record<string, string>;
  providers: Provider[];
  answers_left: number;
}

/** Posts to a path below `/staff`, and reloads the desk. */
type Send = (path: string, body: object) => Promise<void>;

function providerRow({ name, state, time_ms: timeMs, account, linked_to: ownAccount }: Provider, send: Send): unknown {
  return html`<li><b>${name}</b> ${tag(t(`exchange.${state}`), state === "linked" ? "good" : state === "doubtful" ? "warning" : "neutral")} ${timeMs ? moment(timeMs) : nothing}
    ${account ? html`<details><summary>${t("exchange.undo")}</summary><p>${t("exchange.undo.effect")}</p>
      ${actionButton({ label: t("exchange.undo.confirm"), subject: name, style: "danger", run: () => send(`matches/${ownAccount}/${account}/undo`, {}) })}</details>` : nothing}</li>`;
}

function answersForm(account: string, send: Send): unknown {
  const names = ["number", "former_family_name", "former_address"];
  return form({
    button: t("exchange.check"),
    fields: names.map((name) => ({ name, label: t(`exchange.${name}`), optional: true, maxLength: 200 })),
    submit: (values) => send(`sharing/${account}/answers`, Object.fromEntries(names.map((name) => [name, values.text(name)]))),
  });
}

function choiceForm(desk: SharingDesk, account: string, send: Send): unknown {
  const canAgree = desk.choice?.decision === "refused" ? desk.can_lift_refusal : desk.default !== null;
  const radios = (name: string, choices: string[]): Field =>
    ({ name, type: "radios", label: t(`exchange.${name}`), choices: choices.map((value) => ({ value, label: t(`exchange.${value}`) })) });
  return form({
    button: t("exchange.record"),
    fields: [radios("decision", canAgree ? ["agreed", "refused"] : ["refused"]), radios("evidence", ["signed", "spoken", "guardian"]),
      { name: "keep", type: "checkbox", label: t("exchange.keep"), optional: true }],
    submit: (values, key) => send(`sharing/${account}/choice`,
      { form: key.replaceAll("-", ""), decision: values.text("decision"), evidence: values.text("evidence"), keep_permits: values.checked("keep") }),
  });
}

/** Renders both panels. The second prints the form, with a receipt for the newest choice. */
export function sharingDesk(desk: SharingDesk, account: string, name: string, send: Send): unknown {
  const { choice, providers } = desk;
  const newest = desk.forms.at(-1);
  return html`<div class="sharing-desk">${desk.default ? html`<section class="card"><h3>${t("exchange.found")}</h3>
      <ul class="rows">${providers.map((provider) => providerRow(provider, send))}</ul>
      ${desk.answers_left > 0 && providers.some(({ state }) => state === "doubtful") ? answersForm(account, send) : nothing}</section>` : nothing}
    <section class="card"><p><b>${t(`exchange.now.${choice?.is_paused ? "paused" : choice?.decision ?? "unasked"}`)}</b></p>
      <article class="invitation-letter"><h3>${t("exchange.title")}: <bdi>${name}</bdi></h3>
        ${desk.default ? html`<p>${t("exchange.terms", { names: listed(Object.values(desk.provider_names)) })}</p>` : nothing}<p>${t("exchange.limits")}</p>
        <p>☐ ${t("exchange.agreed")} ☐ ${t("exchange.refused")}</p><p>${t("exchange.signature")} ______________</p>
        ${newest ? html`<p role="status">${t(`exchange.receipt.${newest.state}`)} ${t(`exchange.${newest.decision}`)} · ${moment(newest.chosen_ms)} · ${newest.taken_by} · <span class="code">${newest.form}</span></p>` : nothing}
      </article><button type="button" class="second" @click=${() => print()}>${t("exchange.print")}</button>${choiceForm(desk, account, send)}</section></div>`;
}
