// *Who is told*: the patient sees who follows her at each institution, and stops or resumes their notices.

import { html, nothing } from "lit";
import { PatientChannel } from "../../client/patient-calls.ts";
import { loadNames, sourceName } from "../chart/source-names.ts";
import { NO_LOG } from "../export/members.ts";
import { actionButton } from "../parts/action-button.ts";
import { successCallout } from "../parts/callout.ts";
import { day } from "../parts/language.js";
import { Page } from "../parts/page.js";
import { name, sentence } from "../parts/sentence.js";
import { InputError } from "../parts/submission.ts";
import { t } from "./texts.ts";

/** One institution's answer (client/operations/consent/followers.py). */
interface Following {
  followers: { clinician: string; reason: string; since_ms: number }[];
  stopped_ms: number | null;
  may_resume: boolean;
  revision: number;
}

/** A node without an institution's wallet, or of an earlier release, follows nobody. */
const NO_FOLLOWING = new Set([NO_LOG, "rpc.unknown_method"]);

class FollowersPage extends Page {
  /** The institutions that follow the patient, or that she has stopped. */
  #followings = new Map<string, Following>();
  /** The institutions that did not answer. */
  #silent: string[] = [];
  #confirmation = "";

  #call(institution: string, call: string, choice: object | null = null): Promise<Following> {
    return new PatientChannel(this.session, "following", institution, this.patient).call<Following>(call, choice);
  }

  override async load(): Promise<void> {
    const { validators } = await this.session.rpc.call("node.status");
    const members = [...new Set<string>(validators.map((validator: { institution: string }) => validator.institution))];
    const [answers] = await Promise.all([Promise.allSettled(members.map((member) => this.#call(member, "show"))), loadNames(this.session, members)]);
    const errors = answers.map((answer) => (answer.status === "rejected" && !NO_FOLLOWING.has(answer.reason?.code) ? answer.reason : null));
    if (errors.every(Boolean)) throw errors[0];
    this.#silent = members.filter((_, index) => errors[index]);
    this.#followings = new Map(answers.flatMap((answer, index) =>
      (answer.status === "fulfilled" && (answer.value.followers.length || answer.value.stopped_ms) ? [[members[index], answer.value] as const] : [])));
  }

  async #change(institution: string, revision: number, isStopped: boolean): Promise<void> {
    const stored = await this.#call(institution, "set", { is_stopped: isStopped, revision });
    const isApplied = Boolean(stored.stopped_ms) === isStopped;
    this.#followings.set(institution, { ...stored, followers: this.#followings.get(institution)?.followers ?? [] });
    this.#confirmation = isApplied ? t(isStopped ? "followers.didStop" : "followers.didResume", { institution: sourceName(this.session, institution) }) : "";
    this.requestUpdate();
    if (!isApplied) throw new InputError(t("followers.changed"));
    await this.updateComplete;
    this.querySelector<HTMLElement>(".success-banner")?.focus();
  }

  #control(institution: string, { stopped_ms: stoppedMs, may_resume: mayResume, revision }: Following): unknown {
    const subject = sourceName(this.session, institution);
    if (stoppedMs) {
      return mayResume ? actionButton({ label: t("followers.resume"), subject, style: "primary", run: () => this.#change(institution, revision, false) })
        : html`<p class="soft">${t("followers.patientOnly")}</p>`;
    }
    return html`<details><summary>${t("followers.stopQuestion", { institution: subject })}</summary>
      <p><b>${t("followers.risk", { institution: subject })}</b></p><p>${t("followers.unchanged")}</p>
      ${actionButton({ label: t("followers.stop"), subject, style: "danger", run: () => this.#change(institution, revision, true) })}</details>`;
  }

  #institution(institution: string, following: Following): unknown {
    const { session } = this;
    return html`<section><h2>${sourceName(session, institution)}</h2>
      ${following.stopped_ms ? html`<p class="inset">${t("followers.stopped", { date: day(following.stopped_ms) })}</p>` : nothing}
      ${following.followers.length ? html`<ul class="rows">${following.followers.map(({ clinician, reason, since_ms: sinceMs }) => html`<li>
        <p>${sentence(`followers.reason.${reason}`, { who: clinician ? name(session, clinician) : t("followers.team") })}</p>
        <small class="soft">${t(following.stopped_ms ? "followers.paused" : "followers.since", { date: day(sinceMs) })}</small></li>`)}</ul>` : nothing}
      ${this.#control(institution, following)}</section>`;
  }

  override view(): unknown {
    return html`${successCallout(this.#confirmation)}
      <p>${t("followers.intro")} <a href="#/access">${t("followers.log")}</a></p>
      ${this.isOwn ? nothing : html`<p class="soft">${t("followers.sensitive")}</p>`}
      ${this.#silent.map((institution) => html`<p class="inset">${t("followers.silent", { institution: sourceName(this.session, institution) })}</p>`)}
      ${[...this.#followings].map(([institution, following]) => this.#institution(institution, following))}
      ${this.#followings.size || this.#silent.length ? nothing : html`<p class="empty-state">${t(this.isOwn ? "followers.none" : "followers.noneVisible")}</p>`}`;
  }
}
customElements.define("cs-followers", FollowersPage);
