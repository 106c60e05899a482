// What the auditor's pages share: the search, the list of accesses with its export, and the notice about missing data.

import { html, nothing } from "lit";
import { actionButton, bullets, download, form, type FoundPatient, t, tag, worklist, WorkPage } from "../parts/kit.ts";
import { addTexts, has, listed } from "../parts/language.js";
import { short } from "../parts/names.js";
import { purposeText } from "../parts/purposes.js";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

addTexts({ en, de });

export type Rule = "volume" | "relationship" | "denials";

export interface Access {
  id: string; source: string; time_ms: number; reader: string; institution: string; patient: string; purpose: string; allowed: boolean;
  bases: string[]; records: number | null; released: number | null; emergency: string; flags: Rule[];
}

export type FlagStatus = "open" | "investigating" | "explained" | "misuse";

export interface FlagReview { status: FlagStatus; comment: string; reviewer: string; reviewer_name: string; time_ms: number }

export interface Flag {
  rule: Rule; reader: string; institution: string; day_ms: number; count: number; charts: number; usual: number | null; baseline_days: number;
  status: FlagStatus; reviews: FlagReview[];
}

export interface Results {
  first_day: string;
  last_day: string;
  accesses: Access[];
  total: number;
  flags: Flag[];
  flags_total: number;
  notices: { id: number; kind: string; time_ms: number; patients: string[]; details: { location: string; reason: string; value: string }[] }[];
  gaps: ("ledger" | "local" | "baseline" | "filling" | "erased")[];
  rules: Record<string, number>;
  names: Record<string, string>;
}

export type Search = Partial<Record<"first_day" | "last_day" | "person" | "patient" | "time_zone", string>>;

const NAMES_MAX = 100;
/** The search and the patients' names belong to the login, and stay out of the address and the browser's history. */
const searches = new WeakMap<object, Search>();
const searchedPatients = new WeakMap<object, FoundPatient | null>();
const patientNames = new WeakMap<object, Map<string, string>>();

export const utcDay = (ms: number): string => new Date(ms).toISOString().slice(0, 10);
const basisText = (basis: string): string => (has(`audit.basis.${basis}`) ? t(`audit.basis.${basis}`) : basis);

export abstract class AuditPage extends WorkPage {
  protected readonly application = "audit";
  protected results!: Results;
  protected names: Record<string, string> = {};
  #pickedPatient: FoundPatient | null | undefined;
  #timeZone = "";

  protected async search(search: Search = searches.get(this.shift) ?? {}): Promise<void> {
    this.#timeZone = search.time_zone ?? new Intl.DateTimeFormat().resolvedOptions().timeZone;
    this.results = await this.api.get<Results>("accesses", { ...search, time_zone: this.#timeZone });
    this.names = this.results.names;
  }

  protected person(id: string, institution: string): string {
    const at = this.names[institution];
    return this.names[id] ?? (institution ? t("audit.staff", { id: short(id), at: at ?? short(institution) }) : t("audit.private", { id: short(id) }));
  }

  protected patientText(id: string): string {
    const searchedPatient = searchedPatients.get(this.shift);
    return patientNames.get(this.shift)?.get(id) || (searchedPatient?.id === id && searchedPatient.name) || t("audit.patientId", { id: short(id) });
  }

  protected searchForm(withPatient: boolean): unknown {
    const { person, patient } = searches.get(this.shift) ?? {};
    return html`<div class="audit-search">${form({
      button: t("audit.search"),
      fields: [
        { name: "first_day", type: "date", label: t("audit.firstDay"), value: this.results.first_day },
        { name: "last_day", type: "date", label: t("audit.lastDay"), value: this.results.last_day },
        { name: "person", label: t("audit.person"), optional: true, maxLength: 200, value: person },
        ...(withPatient || patient ? [{ name: "patient", type: "patient" as const, label: t("audit.patient"), hint: "", optional: true, shift: this.shift, isNetworkWide: true,
          findsErased: true, value: searchedPatients.get(this.shift), pick: (picked: FoundPatient | null) => (this.#pickedPatient = picked) }] : []),
      ],
      submit: async (values) => {
        const search = Object.fromEntries(["first_day", "last_day", "person", "patient"].map((name) => [name, values.text(name)]));
        await this.search(search);
        searches.set(this.shift, search);
        if (this.#pickedPatient !== undefined) searchedPatients.set(this.shift, this.#pickedPatient);
        this.requestUpdate();
      },
    })}</div><p class="field-hint">${t(withPatient ? "audit.searchHint" : "audit.dayHint")}</p>`;
  }

  /** Says what has not been loaded. `shown` and `total` count the rows of the page's list. */
  protected gaps(shown: number, total: number): unknown {
    const lines = [...this.results.gaps.map((gap) => t(`audit.gap.${gap}`)), ...(shown < total ? [t("audit.gap.rows", { shown, total })] : [])];
    return html`<div role="status">${lines.length ? html`<div class="inset-text"><strong>${t("audit.incomplete")}</strong>${bullets(lines)}</div>` : nothing}</div>`;
  }

  protected accessList(name: string, rows: Access[]): unknown {
    const verdict = (row: Access): string => t(row.allowed ? "audit.allowed" : "audit.denied");
    const flagged = (row: Access): string => t(row.flags.length ? "audit.flagged" : "audit.unflagged");
    return worklist<Access>({
      name, caption: t("audit.accesses"), empty: t("audit.noAccesses"), rows, key: (row) => row.id, sort: { column: 0, descending: true },
      columns: [
        { label: t("audit.time"), type: "time", value: (row) => row.time_ms },
        { label: t("audit.person"), value: (row) => this.person(row.reader, row.institution) },
        { label: t("audit.patient"), value: (row) => this.patientText(row.patient) },
        { label: t("audit.purpose"), filter: true, value: (row) => purposeText(row.purpose) },
        { label: t("audit.decision"), filter: true, value: verdict,
          render: (row) => html`${tag(verdict(row), row.allowed ? "neutral" : "bad")}<span class="field-hint">${listed(row.bases.map(basisText))}</span>` },
        { label: t("audit.basis"), filter: true, exportOnly: true, value: (row) => listed(row.bases.map(basisText)) },
        { label: t("audit.released"), type: "number", value: (row) => row.released },
        { label: t("audit.flags"), filter: true, value: flagged,
          render: (row) => (row.flags.length ? row.flags.map((rule) => html`${tag(t(`audit.rule.${rule}`), "warning")} `) : "–") },
        { label: t("audit.institution"), filter: true, exportOnly: true, value: (row) => row.institution && (this.names[row.institution] ?? short(row.institution)) },
        { label: t("audit.rules"), exportOnly: true, value: (row) => listed(row.flags.map((rule) => t(`audit.rule.${rule}`))) },
        { label: t("audit.readerId"), type: "code", exportOnly: true, value: (row) => row.reader },
        { label: t("audit.patientAccount"), type: "code", exportOnly: true, value: (row) => row.patient },
      ],
      footer: (matching) => this.#tools(matching),
    });
  }

  #tools(rows: readonly Access[]): unknown {
    const known = patientNames.get(this.shift) ?? new Map<string, string>();
    patientNames.set(this.shift, known);
    const unnamed = [...new Set(rows.map((row) => row.patient))].filter((id) => !known.has(id)).slice(0, NAMES_MAX);
    const lookUp = async (key: string): Promise<void> => {
      const found = await this.api.post<Record<string, string>>("patient-names", { patients: unnamed }, key);
      for (const id of unnamed) known.set(id, found[id] ?? "");
      await this.refresh(t("audit.named", { count: Object.keys(found).length, total: unnamed.length }));
    };
    const save = async (key: string): Promise<void> => {
      const { first_day, last_day } = this.results;
      const response = await this.api.request("POST", "export", { body: { first_day, last_day, time_zone: this.#timeZone, entries: rows.map((row) => row.id) }, key });
      download(`audit-${first_day}-${last_day}.zip`, await response.blob());
    };
    return html`<div class="audit-tools">${actionButton({ label: t("audit.export", { count: rows.length }), style: "primary", run: save })}
        ${unnamed.length ? actionButton({ label: t("audit.showNames"), run: lookUp }) : nothing}</div>
      <p class="field-hint">${t("audit.exportHint")} <span class="ledger-code">consilium access verify-export</span></p>
      ${unnamed.length ? html`<p class="field-hint">${t("audit.namesHint")}</p>` : nothing}`;
  }
}
