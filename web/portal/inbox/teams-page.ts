// *Teams and absences* decides who gets a clinician's items when that clinician cannot take them.

import { html, nothing } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { Staffroom } from "../../client/staffroom.js";
import { actionButton, backLink, form, formatDate, type FormValues, isoDay, WorkPage } from "../parts/kit.ts";
import { listed } from "../parts/language.js";
import { short } from "../parts/names.js";
import type { Named, Roster } from "./api.ts";
import { t } from "./texts.ts";

const NAME_CHARS_MAX = 100;

const nameOf = ({ id, name }: Named): string => name || short(id);

class TeamsPage extends WorkPage {
  protected readonly application = "";
  #roster: Roster = { teams: [], absences: [] };
  #people: Named[] = [];
  #editedTeam: Roster["teams"][number] | undefined;
  /** The id of the next new team. It stays the same if the form is sent again after a lost response. */
  #newTeamId = crypto.randomUUID();

  override async load(): Promise<void> {
    const [roster, colleagues] = await Promise.all([this.api.get<Roster>("/staff/teams"), new Staffroom(this.shift.fhir).people()]);
    this.#roster = roster;
    this.#people = [{ id: this.shift.practitioner, name: this.shift.name }, ...(colleagues as Named[]).toSorted((a, b) => a.name.localeCompare(b.name))];
  }

  #removeButton(label: string, subject: string, path: string): unknown {
    const run = async (key: string): Promise<void> => {
      await this.api.delete(path, key);
      this.#editedTeam = undefined;
      await this.refresh(t("teams.saved"));
    };
    return actionButton({ label, subject, run });
  }

  async #saveAbsence(values: FormValues, key: string): Promise<void> {
    await this.api.put(`/staff/absences/${values.text("person")}`, { until_ms: new Date(`${values.text("until")}T23:59:59`).getTime() }, key);
    await this.refresh(t("teams.saved"));
  }

  async #saveTeam(values: FormValues, key: string): Promise<void> {
    await this.api.put(`/staff/teams/${this.#editedTeam?.id ?? this.#newTeamId}`, { name: values.text("name"), members: values.list("members") }, key);
    [this.#editedTeam, this.#newTeamId] = [undefined, crypto.randomUUID()];
    await this.refresh(t("teams.saved"));
  }

  async #edit(team?: Roster["teams"][number]): Promise<void> {
    this.#editedTeam = team;
    this.requestUpdate();
    await this.updateComplete;
    this.querySelector<HTMLElement>("#team-form")?.focus();
  }

  override view(): unknown {
    const { teams, absences } = this.#roster;
    const edited = this.#editedTeam;
    const choices = this.#people.map((person) => ({ value: person.id, label: nameOf(person) }));
    return html`${backLink("#/patients", t("patients.title"))}<div class="roster"><section><h2>${t("teams.absences")}</h2>
      ${absences.length ? html`<ul class="work-items">${absences.map((absence) => html`<li>
        <p>${t("teams.absent", { name: nameOf(absence), date: formatDate(absence.until_ms) })}</p>
        <div class="row-actions">${this.#removeButton(t("teams.endAbsence"), nameOf(absence), `/staff/absences/${absence.id}`)}</div></li>`)}</ul>`
        : html`<p class="soft">${t("teams.noAbsences")}</p>`}
      ${form({
        fields: [
          { name: "person", type: "select", label: t("teams.person"), choices, value: this.shift.practitioner },
          { name: "until", type: "date", label: t("teams.lastDay"), min: isoDay(new Date()) },
        ],
        button: t("teams.saveAbsence"), submit: (values, key) => this.#saveAbsence(values, key),
      })}</section>
      <section><h2>${t("teams.teams")}</h2>
      ${teams.length ? html`<ul class="work-items">${teams.map((team) => html`<li><p><b>${team.name}</b><br>${listed(team.members.map(nameOf))}</p>
        <div class="row-actions"><button class="second" aria-label="${t("teams.edit")}: ${team.name}" @click=${() => this.#edit(team)}>${t("teams.edit")}</button>
          ${this.#removeButton(t("teams.delete"), team.name, `/staff/teams/${team.id}`)}</div></li>`)}</ul>` : html`<p class="soft">${t("teams.noTeams")}</p>`}
      <h3 id="team-form" tabindex="-1">${edited ? t("teams.editing", { name: edited.name }) : t("teams.new")}</h3>
      ${keyed(edited?.id, form({
        fields: [
          { name: "name", label: t("teams.name"), maxLength: NAME_CHARS_MAX, value: edited?.name },
          { name: "members", type: "checkboxes", label: t("teams.members"), choices, value: edited?.members.map(({ id }) => id) },
        ],
        button: t("teams.saveTeam"), submit: (values, key) => this.#saveTeam(values, key),
        secondary: edited ? html`<button type="button" class="quiet" @click=${() => this.#edit()}>${t("teams.cancel")}</button>` : nothing,
      }))}</section></div>`;
  }
}
customElements.define("cs-teams", TeamsPage);
