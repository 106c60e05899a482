// The network's open recoveries. A second institution approves one here, and the first can cancel its own.

import { html } from "lit";
import { identityCall } from "consilium-web/portal/account/identity-call.ts";
import { openRecoveries } from "consilium-web/portal/account/recoveries.ts";
import { type Hooks, loadHook } from "consilium-web/portal/parts/hooks.ts";
import { actionButton, backLink, form, formatTime, type FormValues, InputError, summaryList, t, tag, worklist, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { nameOrId, textField } from "./desk.ts";

interface Row {
  patient: string;
  name: string;
  proposer: string;
  proposer_name: string;
  proposed_ms: number;
  ready_ms: number | null;
  is_ours: boolean;
  is_approved: boolean;
}

const patientOf = (row: Row): string => nameOrId(row.name, row.patient);
const proposerOf = (row: Row): string => row.proposer_name || t("recoveries.guardian");
const statusOf = (row: Row): string => t(row.ready_ms === null ? "recoveries.unapproved" : "recoveries.waiting");

/** Returns the identity document that the approver has copied, or null if they have left its fields empty. */
function documentOf(values: FormValues): object | null {
  const details = Object.fromEntries(["given", "family", "born", "national_number"].map((name) => [name, values.text(name)]));
  if (!Object.values(details).some(Boolean)) return null;
  const missingField = ["given", "family", "born"].find((name) => !details[name]);
  if (missingField) throw new InputError(t("recoveries.document.incomplete"), missingField);
  return details;
}

class RecoveriesPage extends WorkPage {
  protected readonly application = "recovery";
  protected override refreshIntervalMs = 15_000;
  #rows: Row[] = [];
  #video: Hooks["video"] | null = null;
  /** The video call, and the proposal that it checks. */
  #call: { proposal: string; view: unknown } | undefined;

  override async load(): Promise<void> {
    this.#rows = await this.api.get<Row[]>("recoveries");
    if (this.path.length) this.#video ??= await loadHook(this.session, "video");
  }

  override view(): unknown {
    const [patient, proposer] = this.path;
    const chosen = this.#rows.find((row) => row.patient === patient && row.proposer === proposer && !row.is_approved);
    return chosen ? this.#approval(chosen) : this.#list();
  }

  #list(): unknown {
    return worklist<Row>({
      name: "recoveries", caption: t("recoveries.title"), empty: t("recoveries.none"), rows: this.#rows, key: (row) => row.patient + row.proposer,
      columns: [
        { label: t("reception.patient"), value: patientOf },
        { label: t("recoveries.proposer"), value: proposerOf },
        { label: t("recoveries.started"), type: "time", value: (row) => row.proposed_ms },
        { label: t("recoveries.status"), value: statusOf, render: (row) => tag(statusOf(row), row.ready_ms === null ? "warning" : "info") },
        { label: t("recoveries.due"), type: "time", value: (row) => row.ready_ms },
      ],
      actions: (row) => this.#action(row),
    });
  }

  #action(row: Row): unknown {
    if (!row.is_approved) return html`<a href="#/recoveries/${row.patient}/${row.proposer}" aria-label="${t("recoveries.review")}: ${patientOf(row)}">${t("recoveries.review")}</a>`;
    if (!row.is_ours) return "";
    return actionButton({ label: t("recoveries.cancel"), subject: patientOf(row), run: async (key) => {
      await this.api.post("cancellations", { patient: row.patient }, key);
      await this.refresh(t("recoveries.cancelled"));
    } });
  }

  #videoCheck(row: Row): unknown {
    const { session } = this;
    const video = this.#video;
    const proposal = `${row.patient}/${row.proposer}/${row.proposed_ms}`;
    if (!video || !row.proposer_name) return ""; // A guardian has no node that could carry the call.
    if (this.#call?.proposal === proposal) return this.#call.view;
    return html`<p>${t("recoveries.video.why")}</p><div class="buttons">${actionButton({ label: t("recoveries.video"), run: async () => {
      const recovery = (await openRecoveries(session, row.patient)).find(({ proposer }) => proposer === row.proposer);
      if (recovery) {
        const parties = { deviceKey: recovery.key, callerKey: session.wallet.signingKey, hospital: row.proposer };
        this.#call = { proposal, view: video.videoCall(identityCall(session, parties, row.name || t("recoveries.video.other"))) };
      }
      await this.refresh();
    } })}</div>`;
  }

  #approval(row: Row): unknown {
    return html`${backLink("#/recoveries", t("shell.back"))}<h2>${t("recoveries.approve.title")}</h2>
      ${summaryList([[t("reception.patient"), patientOf(row)], [t("recoveries.proposer"), proposerOf(row)], [t("recoveries.started"), formatTime(row.proposed_ms)]])}
      <p>${t(row.name ? "recoveries.check" : "recoveries.check.stranger")} ${t("recoveries.check.device")}</p>
      ${this.#videoCheck(row)}
      <p>${t("recoveries.effect")}</p><p>${t("recoveries.document.why")}</p>
      ${form({
        button: t("recoveries.approve"),
        fields: [
          { name: "number", label: t("recoveries.number"), hint: t("recoveries.number.hint"), maxLength: 24 },
          ...["given", "family"].map((name) => ({ ...textField(name, t(`reception.${name}`)), optional: true })),
          { name: "born", type: "date", label: t("reception.born"), optional: true },
          { name: "national_number", label: t("recoveries.nationalNumber"), maxLength: 100, optional: true },
          { name: "checked", type: "checkbox", label: t("recoveries.checked") },
        ],
        submit: async (values, key) => {
          await this.api.post("approvals", { patient: row.patient, number: values.text("number"), document: documentOf(values) }, key);
          await this.navigate("#/recoveries", t("recoveries.approved"));
        },
      })}`;
  }
}
customElements.define("cs-recoveries", RecoveriesPage);
