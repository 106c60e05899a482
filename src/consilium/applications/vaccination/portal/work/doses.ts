// The vaccinator's worklist. "#/doses/PATIENT" shows one patient's doses and health cards, and ".../DOSE" confirms a revocation.

import { html, nothing } from "lit";
import { actionButton, backLink, type Column, download, formatDate, keyFigures, number, summaryList, t, tag, type Tone, worklist, WorkPage }
  from "consilium-web/portal/parts/kit.ts";

type State = "outdated" | "awaiting" | "certified" | "revoked";

interface Dose {
  id: string;
  patient: string;
  name: string;
  born: string;
  against: string;
  vaccine: string;
  code: string;
  day: string;
  dose: number | null;
  doses: number | null;
  lot: string;
  state: State;
  changed_by: string;
  can_retract: boolean;
}

interface Card {
  jws: string;
  against: string;
  performer: string;
  doses: string[];
  qr_codes: { png: string }[];
}

const TONES: Record<State, Tone> = { outdated: "bad", awaiting: "warning", certified: "good", revoked: "neutral" };

const series = ({ dose, doses }: Dose): string => (dose && doses ? t("doses.series", { dose, doses }) : String(dose ?? ""));
/** A birth date can be only a year or a month. */
const birthDate = (born: string): string => (born.length === 10 ? formatDate(born) : born);

class DosesPage extends WorkPage {
  protected readonly application = "vaccination";
  protected override refreshIntervalMs = 30_000;
  #list = { doses: [] as Dose[], is_truncated: false, unread_charts: 0, is_permitted: true };
  #patient = { name: "", born: "", doses: [] as Dose[] };
  #cards: Card[] = [];

  override async load(): Promise<void> {
    const [patient] = this.path;
    if (!patient) {
      this.#list = await this.api.get("doses");
      return;
    }
    const path = `patients/${encodeURIComponent(patient)}`;
    this.#patient = await this.api.get(`${path}/doses`);
    const hasCards = this.may("vaccination.issue") && this.#patient.doses.some((dose) => dose.state === "certified");
    this.#cards = hasCards ? await this.api.get(`${path}/cards`) : [];
  }

  override view(): unknown {
    const revoked = this.#patient.doses.find((dose) => dose.id === this.path[1]);
    if (revoked) return this.#confirmation(revoked);
    return this.path[0] ? this.#detail() : this.#worklist();
  }

  #worklist(): unknown {
    const { doses, is_permitted, is_truncated, unread_charts } = this.#list;
    const count = (state: State): number => doses.filter((dose) => dose.state === state).length;
    const figure = (state: State) => ({ label: t(`doses.${state}`), value: number(count(state)), tone: count(state) ? TONES[state] : "neutral" });
    return html`${is_permitted ? nothing : html`<p class="field-error">${t("refused.vaccination.not_permitted")}</p>`}
      ${keyFigures([figure("awaiting"), figure("outdated"), figure("certified")])}
      ${unread_charts ? html`<p class="soft">${t("doses.unread", { count: unread_charts })}</p>` : nothing}
      ${worklist<Dose>({
        name: "vaccinations", caption: t("doses.caption"), empty: t("doses.none"), rows: doses, key: (row) => row.id, isTruncated: is_truncated,
        href: (row) => `#/doses/${row.patient}`, columns: this.#columns(false),
        actions: (row) => (row.state === "awaiting" ? this.#certifyButton(row, "certify") : ""),
      })}`;
  }

  #columns(isOnePatient: boolean): Column<Dose>[] {
    return [
      { label: t("doses.patient"), value: (row) => row.name, exportOnly: isOnePatient },
      { label: t("doses.born"), value: (row) => row.born, render: (row) => birthDate(row.born), exportOnly: isOnePatient },
      { label: t("doses.against"), filter: !isOnePatient, value: (row) => row.against },
      { label: t("doses.vaccine"), value: (row) => row.vaccine, exportOnly: true },
      { label: t("doses.code"), type: "code", value: (row) => row.code, exportOnly: true },
      { label: t("doses.day"), type: "date", value: (row) => row.day },
      { label: t("doses.dose"), value: series, exportOnly: true },
      { label: t("doses.lot"), type: "code", value: (row) => row.lot },
      { label: t("doses.state"), filter: !isOnePatient, value: (row) => t(`doses.${row.state}`), render: (row) => tag(t(`doses.${row.state}`), TONES[row.state]) },
      { label: t("doses.changedBy"), value: (row) => row.changed_by, exportOnly: true },
    ];
  }

  #certifyButton(dose: Dose, action: "certify" | "correct" | "reinstate"): unknown {
    if (!this.may("vaccination.certify")) return "";
    return actionButton({ label: t(`doses.${action}`), subject: `${dose.name}, ${dose.against}`, run: async (key) => {
      await this.api.post(`doses/${dose.id}/certificate`, undefined, key);
      await this.refresh(t("doses.isCertified", { name: dose.name, against: dose.against }));
    } });
  }

  #actions(dose: Dose): unknown {
    const subject = `${dose.against}, ${formatDate(dose.day)}`;
    const action = ({ awaiting: "certify", outdated: "correct", revoked: "reinstate", certified: undefined } as const)[dose.state];
    const canRevoke = this.may("vaccination.revoke") && ["certified", "outdated"].includes(dose.state);
    const canRetract = dose.can_retract && this.may("vaccination.record");
    const label = t(canRevoke ? "doses.revoke" : "doses.retract");
    const saveFile = (): Promise<void> => this.api.download(`doses/${dose.id}/certificate`, `${dose.day}.vaccination`);
    const hasFile = dose.state === "certified" && this.may("vaccination.issue");
    return html`${hasFile ? actionButton({ label: t("doses.file"), subject, run: saveFile }) : nothing}
      ${action ? this.#certifyButton(dose, action) : nothing}
      ${canRevoke || canRetract ? html`<a class="button second" href="#/doses/${dose.patient}/${dose.id}" aria-label="${label}: ${subject}">${label}</a>` : nothing}`;
  }

  #detail(): unknown {
    const { name, born, doses } = this.#patient;
    return html`<div class="not-printed">${backLink("#/doses", t("doses.back"))}
        <h2>${name}</h2>
        ${summaryList([[t("doses.born"), birthDate(born)]])}
        ${doses.some((dose) => dose.state === "outdated") ? html`<p class="field-error">${t("doses.outdatedHint")}</p>` : nothing}
        ${worklist<Dose>({ name: "patient-vaccinations", caption: t("doses.ofPatient"), empty: t("doses.none"), rows: doses, key: (row) => row.id,
          columns: this.#columns(true), actions: (row) => this.#actions(row) })}
        ${this.may("vaccination.record") ? html`<p><a href="#/vaccinate/${this.path[0]}">${t("vaccinate.nav")}</a></p>` : nothing}</div>
      ${this.#cards.length ? this.#cardsView() : nothing}`;
  }

  #cardsView(): unknown {
    const content = JSON.stringify({ verifiableCredential: this.#cards.map((card) => card.jws) });
    const save = (): void => download("vaccinations.smart-health-card", new Blob([content], { type: "application/smart-health-card" }));
    return html`<h2>${t("doses.cards")}</h2>
      <div class="buttons"><button @click=${() => print()}>${t("doses.print")}</button><button class="second" @click=${save}>${t("doses.save")}</button></div>
      <div class="health-cards">${this.#cards.map((card) => this.#card(card))}</div>`;
  }

  #card(card: Card): unknown {
    const doses = this.#patient.doses.filter((dose) => card.doses.includes(dose.id));
    return html`<section class="health-card"><h3>${card.against}</h3>
      <p><b>${doses[0]?.name}</b>, ${t("doses.bornOn", { born: birthDate(doses[0]?.born ?? "") })}</p>
      <ul>${doses.map((dose) => html`<li>${[formatDate(dose.day), dose.vaccine, dose.lot && `${t("doses.lot")} ${dose.lot}`].filter(Boolean).join(", ")}</li>`)}</ul>
      ${card.qr_codes.map(({ png }) => html`<img src="data:image/png;base64,${png}" alt=${t("doses.qr", { against: card.against })}>`)}
      <p class="soft">${t("doses.issuedBy", { issuer: card.performer })}</p></section>`;
  }

  #confirmation(dose: Dose): unknown {
    const action = dose.can_retract ? "retract" : "revoke";
    const back = `#/doses/${dose.patient}`;
    return html`${backLink(back, t("doses.cancel"))}<h2>${t(`doses.${action}Question`)}</h2>
      ${summaryList([[t("doses.patient"), dose.name], [t("doses.against"), dose.against], [t("doses.day"), formatDate(dose.day)], [t("doses.lot"), dose.lot]])}
      <p>${t(`doses.${action}Effect`)}</p>
      ${actionButton({ label: t(`doses.${action}`), style: "danger", run: async (key) => {
        await (action === "retract" ? this.api.delete(`doses/${dose.id}`, key) : this.api.post(`doses/${dose.id}/revocation`, undefined, key));
        await this.navigate(back, t(`doses.${action}Done`));
      } })}`;
  }
}
customElements.define("cs-doses", DosesPage);
