// <cs-following-panel .chart> shows who at this institution follows the patient, and registers her family doctor.

import { html, nothing } from "lit";
import type { ChartPage } from "../chart/extensions.ts";
import { actionButton } from "../parts/action-button.ts";
import { type Field, form } from "../parts/form.ts";
import { day } from "../parts/language.js";
import { short } from "../parts/names.js";
import { Part } from "../parts/part.js";
import "../parts/refusal.js";
import { type Following, type Roster, staffApi } from "./api.ts";
import { t } from "./texts.ts";

class FollowingPanel extends Part {
  declare chart: ChartPage;
  #following: Following | null = null;
  #teams: Roster["teams"] = [];
  #error: unknown = null;

  get #path(): string {
    return `/staff/following/${this.chart.patient}`;
  }

  override connectedCallback(): void {
    super.connectedCallback();
    void this.#load();
  }

  async #load(): Promise<void> {
    const api = staffApi(this.chart.shift);
    try {
      const [following, { teams }] = await Promise.all([api.get<Following>(this.#path), api.get<Roster>("/staff/teams")]);
      [this.#following, this.#teams, this.#error] = [following, teams, null];
    } catch (error) {
      this.#error = error;
    }
    this.requestUpdate();
  }

  async #change(request: Promise<Following>, confirmationKey: string): Promise<void> {
    const { stopped_ms: stoppedMs } = await request;
    this.chart.closePanel("following", [t(confirmationKey), stoppedMs ? t("following.stopped", { date: day(stoppedMs) }) : ""].join(" "));
  }

  #line({ clinician, team, reason, since_ms: sinceMs }: Following["followers"][number]): unknown {
    const names = [clinician && (clinician.name || short(clinician.id)), this.#teams.find(({ id }) => id === team)?.name].filter(Boolean);
    return html`<li><p><b>${names.join(", ") || t("today.allClinicians")}</b><br>
      <span class="meta">${t(`following.reason.${reason}`)} · ${t("following.since", { date: day(sinceMs) })}</span></p></li>`;
  }

  override render(): unknown {
    if (this.#error) return html`<cs-refusal .error=${this.#error} .retry=${() => this.#load()}></cs-refusal>`;
    if (!this.#following) return html`<p class="busy">${t("shell.loading")}</p>`;
    const { followers, stopped_ms: stoppedMs } = this.#following;
    const api = staffApi(this.chart.shift);
    const registration = followers.find((follower) => follower.is_registration);
    const isOwn = registration?.clinician?.id === this.chart.shift.practitioner;
    const choices = this.#teams.map(({ id, name }) => ({ value: id, label: name }));
    const fields: Field[] = choices.length ? [{ name: "team", type: "select", label: t("following.team"), optional: true, choices }] : [];
    return html`${stoppedMs ? html`<p class="chart-notice strong">${t("following.stopped", { date: day(stoppedMs) })}</p>` : nothing}
      ${followers.length ? html`<ul class="work-items">${followers.map((follower) => this.#line(follower))}</ul>` : html`<p>${t("following.nobody")}</p>`}
      <p class="soft">${t("following.effect")}</p>
      ${isOwn ? nothing : form({
        fields, button: t(registration ? "following.replace" : "following.register"),
        submit: (values, key) => this.#change(api.put(this.#path, { team: values.text("team") }, key), "following.registered"),
      })}
      ${registration ? actionButton({ label: t("following.end"), run: (key) => this.#change(api.delete(this.#path, key), "following.ended") }) : nothing}`;
  }
}
customElements.define("cs-following-panel", FollowingPanel);
