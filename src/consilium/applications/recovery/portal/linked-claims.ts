// The accounts that patients have claimed through a linked account. Reception reviews a claim, sends its notice, or stops it.

import { html, nothing } from "lit";
import { actionButton, type Field, form, formatTime, summaryList, t, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { nameOrId } from "./desk.ts";

interface Claim {
  patient: string;
  name: string;
  stage: "review" | "notice" | "waiting" | "proposed";
  requested_ms: number;
  ready_ms: number | null;
  checked_by: string;
  document: Record<string, string>;
  registration: Record<string, string>;
  has_guardian: boolean;
  was_stopped: boolean;
}

const facts = (details: Record<string, string>): string => Object.values(details).join(" · ");

class LinkedClaimsPage extends WorkPage {
  protected readonly application = "recovery";
  #claims: Claim[] = [];

  override async load(): Promise<void> {
    this.#claims = await this.api.get<Claim[]>("linked-claims");
  }

  override view(): unknown {
    return this.#claims.length ? this.#claims.map((claim) => this.#card(claim)) : html`<p class="soft">${t("linked-claims.none")}</p>`;
  }

  async #decide({ patient, requested_ms }: Claim, action: string, key: string, number = ""): Promise<void> {
    await this.api.post("linked-claims", { patient, requested_ms, action, number }, key);
    await this.refresh(t(`linked-claims.${action}.done`));
  }

  #card(claim: Claim): unknown {
    const name = nameOrId(claim.name, claim.patient);
    return html`<section class="card"><h2>${name}</h2>
      ${summaryList([
        [t("linked-claims.registration"), facts(claim.registration)],
        [t("linked-claims.document"), claim.checked_by ? t("linked-claims.checkedBy", { facts: facts(claim.document), hospital: claim.checked_by }) : t("linked-claims.unchecked")],
      ])}
      <p>${t(`linked-claims.${claim.stage}`, { when: claim.ready_ms === null ? "" : formatTime(claim.ready_ms) })}</p>
      ${claim.stage === "review" ? this.#review(claim) : nothing}
      <div class="buttons">
        ${claim.stage === "notice" ? actionButton({ label: t("linked-claims.notified"), subject: name, style: "primary", run: (key) => this.#decide(claim, "notified", key) }) : nothing}
        ${actionButton({ label: t("linked-claims.stop"), subject: name, run: (key) => this.#decide(claim, "stop", key) })}
      </div></section>`;
  }

  #review(claim: Claim): unknown {
    const number: Field[] = claim.checked_by ? [] : [{ name: "number", label: t("recoveries.number"), hint: t("recoveries.number.hint"), maxLength: 24 }];
    return html`${claim.has_guardian ? html`<p>${t("reception.claim.guardians")}</p>` : nothing}
      ${claim.was_stopped ? html`<p>${t("linked-claims.wasStopped")}</p>` : nothing}${form({
        button: t("linked-claims.confirm"),
        fields: [...number, { name: "checked", type: "checkbox", label: t(claim.checked_by ? "linked-claims.compared" : "recoveries.checked") }],
        submit: (values, key) => this.#decide(claim, "confirm", key, claim.checked_by ? "" : values.text("number")),
      }, claim.patient)}`;
  }
}
customElements.define("cs-linked-claims", LinkedClaimsPage);
