// "#/devices" lists the devices by their silence, "#/devices/assign" assigns one, and "#/devices/serial/SERIAL" shows one.

import { html, nothing } from "lit";
import { CLASSES } from "consilium-web/client/enrolment.js";
import { backLink, form, formatTime, InputError, keyFigures, number, scanField, summaryList, t, tag, type Tone, worklist, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { type Contact, contactView, loadContact } from "./contact.ts";
import { loadTrends, type Trends, trendsView } from "./trends.ts";

interface Device {
  serial: string;
  patient: string | null;
  patient_name: string;
  silent_since_ms: number;
  last_reading: string;
  readings_today: number;
  missing_today: number;
  rejected_today: number;
  open_alerts: number;
  is_stopped: boolean;
}

interface Devices {
  devices: Device[];
  total: number;
  plans: string[];
  now_ms: number;
}

type Status = "alert" | "silent" | "stopped" | "unassigned" | "reporting";

const SILENT_MS = 24 * 60 * 60 * 1000;
const TONES: Record<Status, Tone> = { alert: "bad", silent: "warning", stopped: "warning", unassigned: "neutral", reporting: "good" };

const patientOf = (device: Device): string => (device.patient ? device.patient_name || t("monitoring.unnamed") : t("devices.nobody"));
const addressOf = (serial: string): string => `#/devices/serial/${encodeURIComponent(serial)}`;

class DevicesPage extends WorkPage {
  protected readonly application = "devices";
  protected override refreshIntervalMs = 30_000;
  #all: Devices = { devices: [], total: 0, plans: [], now_ms: 0 };
  #trends: Trends | null = null;
  #contact: Contact | null = null;

  get #selected(): Device | undefined {
    return this.#all.devices.find((device) => this.path[0] === "serial" && device.serial === this.path.slice(1).join("/"));
  }

  override async load(): Promise<void> {
    this.#all = await this.api.get<Devices>("devices");
    const patient = this.#selected?.patient;
    this.#contact = await loadContact(this.shift, patient, this.#contact);
    this.#trends = patient ? await loadTrends(this.api, patient) : null;
  }

  override view(): unknown {
    const device = this.#selected;
    return this.path[0] === "assign" ? this.#assignment() : device ? this.#detail(device) : this.#list();
  }

  #isSilent(device: Device): boolean {
    return device.patient !== null && this.#all.now_ms - device.silent_since_ms >= SILENT_MS;
  }

  #status(device: Device): Status {
    if (!device.patient) return "unassigned";
    return device.is_stopped ? "stopped" : this.#isSilent(device) ? "silent" : device.open_alerts ? "alert" : "reporting";
  }

  #tag(device: Device): unknown {
    return tag(t(`devices.status.${this.#status(device)}`), TONES[this.#status(device)]);
  }

  #list(): unknown {
    const { devices, total } = this.#all;
    const silent = devices.filter((device) => this.#isSilent(device)).length;
    return html`${keyFigures([
      { label: t("devices.status.silent"), value: number(silent), tone: silent ? "warning" : "good" },
      { label: t("devices.total"), value: number(total) },
    ])}
    ${scanField({ label: t("devices.scan"), hint: t("devices.serial.hint"), scan: async (code) => {
      const { serial } = await this.api.get<{ serial: string }>("serial-number", { code });
      if (!devices.some((device) => device.serial === serial)) throw new InputError(t("devices.unlisted", { serial }));
      await this.navigate(addressOf(serial));
      return "";
    } })}
    ${this.may("devices.assign") ? html`<p><a class="button second" href="#/devices/assign">${t("devices.assign")}</a></p>` : nothing}
    ${worklist<Device>({
      name: "devices", caption: t("devices.title"), empty: t("devices.none"), rows: devices, isTruncated: total > devices.length,
      key: (row) => `${row.serial} ${row.patient}`, href: (row) => addressOf(row.serial), sort: { column: 2 },
      columns: [
        { label: t("monitoring.patient"), value: patientOf },
        { label: t("devices.serial"), type: "code", value: (row) => row.serial },
        { label: t("devices.contact"), type: "time", value: (row) => row.silent_since_ms },
        { label: t("devices.last"), value: (row) => row.last_reading },
        { label: t("monitoring.status"), filter: true, value: (row) => t(`devices.status.${this.#status(row)}`), render: (row) => this.#tag(row) },
        { label: t("devices.today"), type: "number", exportOnly: true, value: (row) => row.readings_today },
        { label: t("devices.missing"), type: "number", exportOnly: true, value: (row) => row.missing_today },
        { label: t("devices.rejected"), type: "number", exportOnly: true, value: (row) => row.rejected_today },
      ],
    })}`;
  }

  #detail(device: Device): unknown {
    return html`${backLink("#/devices", t("devices.back"))}<h2>${patientOf(device)}</h2>
      ${summaryList([
        [t("monitoring.status"), this.#tag(device)],
        [t("devices.serial"), device.serial],
        [t("devices.contact"), formatTime(device.silent_since_ms)],
        [t("devices.last"), device.last_reading],
        [t("devices.today"), number(device.readings_today)],
        [t("devices.missing"), number(device.missing_today)],
        [t("devices.rejected"), number(device.rejected_today)],
      ])}
      ${this.#contact ? contactView(this.#contact) : nothing}
      ${this.#trends ? trendsView(this.#trends) : nothing}
      ${device.patient && this.may("devices.assign") ? html`<h2>${t("devices.return")}</h2>${form({
        button: t("devices.release"), isDestructive: true,
        fields: [{ name: "returned", type: "checkbox", label: t("devices.release.confirm") }],
        submit: async (_values, key) => {
          await this.api.post("releases", { serial: device.serial }, key);
          await this.navigate("#/devices", t("devices.release.done", { serial: device.serial }));
        },
      })}` : nothing}`;
  }

  #assignment(): unknown {
    return html`${backLink("#/devices", t("devices.back"))}<h2>${t("devices.assign")}</h2>${form({
      button: t("devices.assign.button"),
      fields: [
        { name: "serial", type: "scan", label: t("devices.serial"), hint: t("devices.serial.hint") },
        { name: "patient", type: "patient", label: t("monitoring.patient"), shift: this.shift, isNetworkWide: true },
        { name: "plan", type: "select", label: t("monitoring.plan"), optional: true, choices: this.#all.plans.map((plan) => ({ value: plan, label: plan })) },
        { name: "category", type: "select", label: t("devices.category"), value: "general", choices: CLASSES.map((value) => ({ value, label: t(`classes.${value}`) })) },
        { name: "cleared", type: "checkbox", label: t("devices.cleared"), optional: true },
      ],
      submit: async (values, key) => {
        const done = await this.api.post<{ serial: string; patient_name: string; needs_clearing: boolean; is_unconfirmed: boolean }>("assignments", {
          serial: values.text("serial"), patient: values.text("patient"), plan: values.text("plan"), category: values.text("category"), is_cleared: values.checked("cleared"),
        }, key);
        await this.navigate("#/devices", [
          t("devices.assign.done", { serial: done.serial, name: done.patient_name }),
          done.needs_clearing && t("devices.assign.clear"),
          done.is_unconfirmed && t("devices.assign.unconfirmed"),
        ].filter(Boolean).join(" "));
      },
    })}`;
  }
}
customElements.define("cs-home-devices", DevicesPage);
