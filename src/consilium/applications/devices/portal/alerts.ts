// "#/alerts" is the worklist of open alerts, and "#/alerts/ID" shows one with the patient's trends.

import { html, nothing } from "lit";
import type { Wallet } from "consilium-web/client/wallet.js";
import { actionButton, backLink, form, formatTime, keyFigures, number, summaryList, t, tag, worklist, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { nameOf } from "consilium-web/portal/parts/names.js";
import "consilium-web/portal/parts/own-key.js";
import { type Contact, contactView, loadContact } from "./contact.ts";
import { loadTrends, type Trends, trendsView } from "./trends.ts";

interface Alert {
  id: string;
  state: "open" | "acknowledged";
  raised_ms: number;
  institution: string;
  patient: string | null;
  patient_name: string;
  plan: string;
  rule: string;
  reading: string;
  responder: string | null;
  escalates_ms: number | null;
  needs_own_key: boolean;
}

const NOTE_CHARS_MAX = 1000;
const status = (alert: Alert): string => t(`alerts.${alert.state}`);
const statusTag = (alert: Alert): unknown => tag(status(alert), alert.state === "open" ? "bad" : "info");

class AlertsPage extends WorkPage {
  protected readonly application = "devices";
  protected override refreshIntervalMs = 10_000;
  #alerts: Alert[] = [];
  #isCurrent = true;
  #names = new Map<string, string>();
  #trends: Trends | null = null;
  #contact: Contact | null = null;

  get #selected(): Alert | undefined {
    return this.#alerts.find((alert) => alert.id === this.path[0]);
  }

  override async load(): Promise<void> {
    const { alerts, is_current } = await this.api.get<{ alerts: Alert[]; is_current: boolean }>("alerts");
    const ids = new Set(alerts.flatMap((alert) => [alert.institution, alert.responder ?? alert.institution]));
    await Promise.all([...ids].map(async (id) => this.#names.set(id, (await nameOf(this.session, id)).name)));
    [this.#alerts, this.#isCurrent] = [alerts, is_current];
    const patient = this.#selected?.patient;
    this.#contact = await loadContact(this.shift, patient, this.#contact);
    this.#trends = patient && is_current ? await loadTrends(this.api, patient) : null;
  }

  override view(): unknown {
    const alert = this.#selected;
    return html`${this.#isCurrent ? nothing : html`<p class="field-error">${t("alerts.offline")}</p>`}
      ${this.path[0] && !alert ? html`<p class="told">${t("alerts.gone")}</p>` : nothing}
      ${alert ? this.#detail(alert) : this.#list()}`;
  }

  #patient(alert: Alert): string {
    if (alert.patient) return alert.patient_name || t("monitoring.unnamed");
    return t("alerts.anonymous", { institution: this.#names.get(alert.institution) ?? "" });
  }

  #list(): unknown {
    const open = this.#alerts.filter((alert) => alert.state === "open").length;
    return html`${keyFigures([
      { label: t("alerts.open"), value: number(open), tone: open ? "bad" : "good" },
      { label: t("alerts.acknowledged"), value: number(this.#alerts.length - open) },
    ])}
    ${worklist<Alert>({
      name: "alerts", caption: t("alerts.title"), empty: t("alerts.none"), rows: this.#alerts, key: (row) => row.id, href: (row) => `#/alerts/${row.id}`,
      columns: [
        { label: t("monitoring.patient"), value: (row) => this.#patient(row) },
        { label: t("alerts.rule"), value: (row) => row.rule },
        { label: t("alerts.reading"), value: (row) => row.reading },
        { label: t("alerts.raised"), type: "time", value: (row) => row.raised_ms },
        { label: t("monitoring.status"), filter: true, value: status, render: statusTag },
        { label: t("monitoring.plan"), exportOnly: true, value: (row) => row.plan },
        { label: t("alerts.responder"), exportOnly: true, value: (row) => this.#names.get(row.responder ?? "") },
      ],
      actions: (row) => (row.state === "open" && !row.needs_own_key ? this.#acknowledgement(row) : ""),
    })}`;
  }

  #acknowledgement(alert: Alert): unknown {
    if (!this.may("devices.respond")) return nothing;
    if (alert.needs_own_key) {
      const sign = async (wallet: Wallet): Promise<void> => {
        await this.session.as(wallet).act("devices.answer", { look: alert.id });
        await this.api.post(`alerts/${alert.id}/acknowledgement`, {}, crypto.randomUUID());
        await this.refresh(t("alerts.acknowledge.done"));
      };
      return html`<p>${t("alerts.ownKey")}</p><cs-own-key .session=${this.session} .button=${t("alerts.acknowledge")} .act=${sign}></cs-own-key>`;
    }
    return actionButton({ label: t("alerts.acknowledge"), subject: this.#patient(alert), run: async (key) => {
      await this.api.post(`alerts/${alert.id}/acknowledgement`, {}, key);
      await this.navigate(`#/alerts/${alert.id}`, t("alerts.acknowledge.done"));
    } });
  }

  /** A nurse who has already dealt with an open alert can record that directly, which also acknowledges it. */
  #closing(alert: Alert): unknown {
    if (!this.may("devices.respond") || (alert.state === "open" && alert.needs_own_key)) return nothing;
    return form({
      button: t("alerts.close"),
      fields: alert.patient ? [{ name: "note", type: "textarea", label: t("alerts.note"), hint: t("alerts.note.hint"), maxLength: NOTE_CHARS_MAX }] : [],
      submit: async (values, key) => {
        if (alert.state === "open") await this.api.post(`alerts/${alert.id}/acknowledgement`, {}, `${key}-acknowledgement`);
        await this.api.post(`alerts/${alert.id}/closure`, { note: alert.patient ? values.text("note") : "" }, key);
        await this.navigate("#/alerts", t("alerts.close.done"));
      },
    });
  }

  #detail(alert: Alert): unknown {
    return html`${backLink("#/alerts", t("alerts.back"))}<h2>${this.#patient(alert)}</h2>
      ${alert.patient ? nothing : html`<p>${t("alerts.anonymous.hint")}</p>`}
      ${summaryList([
        [t("monitoring.status"), statusTag(alert)],
        [t("alerts.rule"), alert.rule],
        [t("alerts.reading"), alert.reading],
        [t("monitoring.plan"), alert.plan],
        [t("alerts.raised"), formatTime(alert.raised_ms)],
        [t("alerts.responder"), this.#names.get(alert.responder ?? "")],
        [t("alerts.escalates"), alert.escalates_ms && formatTime(alert.escalates_ms)],
      ])}
      ${alert.state === "open" ? this.#acknowledgement(alert) : nothing}
      ${this.#contact ? contactView(this.#contact) : nothing}
      ${this.#closing(alert)}
      ${this.#trends ? trendsView(this.#trends) : nothing}`;
  }
}
customElements.define("cs-device-alerts", AlertsPage);
