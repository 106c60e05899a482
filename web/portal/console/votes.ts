// The network's votes: `#/votes` lists them, `#/votes/ID` shows one with the form for the institution's vote, and
// `#/votes/new` makes a proposal.

import { html, nothing } from "lit";
import { actionButton, backLink, type Field as FormField, form, formatTime, summaryList, t, tag, type Tone, worklist, WorkPage } from "../parts/kit.ts";
import { has, listed } from "../parts/language.js";
import { short } from "../parts/names.js";
import { type Field, fieldList, nameIn, type Names, plainLabel } from "./fields.ts";
import { proposalForm } from "./proposal-form.ts";

interface Ballot {
  id: string;
  kind: "proposal" | "upgrade" | "document";
  subject: string;
  fields: Field[];
  replaced: Field[];
  outcome: "open" | "accepted" | "rejected" | "withdrawn" | "lapsed";
  proposer: string;
  approvals: string[];
  rejections: string[];
  approving: number | null;
  needed: number | null;
  deadline_ms: number | null;
  version: number | null;
  ready: number | null;
  digest: string;
}

interface Votes {
  ballots: Ballot[];
  is_complete: boolean;
  history_days: number;
  institution: string;
  voters: string[];
  names: Names;
  /** The institution that runs each validator, by key. */
  validators: Record<string, string>;
}

const TONES: Record<Ballot["outcome"], Tone> = { open: "info", accepted: "good", rejected: "bad", withdrawn: "neutral", lapsed: "neutral" };
const status = (ballot: Ballot): unknown => tag(t(`votes.outcome.${ballot.outcome}`), TONES[ballot.outcome]);
const tally = ({ approving, needed }: Ballot): string => (approving === null || needed === null ? "" : t("votes.tally", { approving, needed }));

class VotesPage extends WorkPage {
  protected readonly application = "console";
  #votes!: Votes;
  readonly #draft = { kind: "", setting: "", institution: "" };

  override async load(): Promise<void> {
    this.#votes = await this.api.get<Votes>("votes");
  }

  override view(): unknown {
    if (!this.path[0]) return this.#list();
    if (this.path[0] === "new") return html`${backLink("#/votes", t("votes.back"))}<h2>${t("propose.title")}</h2>${this.#obstacle() ?? this.#proposalForm()}`;
    const ballot = this.#votes.ballots.find((one) => one.id === this.path[0]);
    return html`${backLink("#/votes", t("votes.back"))}${ballot ? this.#detail(ballot) : html`<p class="inset-text">${t("votes.gone")}</p>`}`;
  }

  /** Says why the user cannot vote or propose, or returns null. */
  #obstacle(): unknown {
    const { institution, voters } = this.#votes;
    if (!this.may("console.vote")) return html`<p>${t("votes.readOnly")}</p>`;
    return voters.includes(institution) ? null : html`<p>${t("votes.noValidator")}</p>`;
  }

  #proposalForm(): unknown {
    return proposalForm({
      ...this.#votes, draft: this.#draft, changed: () => this.requestUpdate(),
      submit: async (change, key) => {
        const { ballot } = await this.api.post<{ ballot: string }>("proposals", { change }, key);
        await this.navigate(`#/votes/${ballot}`, t("propose.done"));
      },
    });
  }

  #withdrawal({ id, kind, proposer, outcome }: Ballot): unknown {
    if (kind !== "proposal" || outcome !== "open" || proposer !== this.#votes.institution || !this.may("console.vote")) return nothing;
    return actionButton({ label: t("propose.withdraw"), run: async (key) => {
      await this.api.post(`proposals/${id}/withdrawal`, {}, key);
      await this.refresh(t("propose.withdrawn"));
    } });
  }

  #title({ kind, subject, fields, version, digest }: Ballot): string {
    const value = (name: string): string => fields.find((field) => field.name === name)?.value ?? "";
    if (kind === "upgrade") return t(`votes.upgrade.${subject === "shared" ? "protocol" : version ? "on" : "off"}`, { name: subject, version: version ?? 0 });
    if (kind === "document") return t(digest ? "votes.document.adopt" : "votes.document.drop", { name: subject, document: value("name"), version: value("version") });
    const { names, validators } = this.#votes;
    const institution = value("institution") || validators[value("key")];
    const who = value("name") || (institution ? nameIn(names, institution) : short(value("key")));
    return has(`votes.kind.${subject}`) ? t(`votes.kind.${subject}`, { who, factor: value("factor") }) : subject;
  }

  #ownVote({ approvals, rejections }: Ballot): "approved" | "rejected" | "none" {
    const { institution } = this.#votes;
    return approvals.includes(institution) ? "approved" : rejections.includes(institution) ? "rejected" : "none";
  }

  #list(): unknown {
    const { ballots, is_complete: isComplete, history_days: days } = this.#votes;
    const list = (name: "open" | "closed", rows: Ballot[]): unknown => html`<h2>${t(`votes.${name}`)}</h2>${worklist<Ballot>({
      name: `votes-${name}`, caption: t(`votes.${name}`), empty: t(`votes.${name}.none`), rows, key: (row) => row.id, href: (row) => `#/votes/${row.id}`,
      sort: { column: 4, descending: name === "closed" },
      columns: [
        { label: t("votes.subject"), value: (row) => this.#title(row) },
        { label: t("votes.type"), filter: true, value: (row) => t(`votes.type.${row.kind}`) },
        name === "open" ? { label: t("votes.approvals"), value: tally } : { label: t("votes.status"), value: (row) => t(`votes.outcome.${row.outcome}`), render: status },
        { label: t("votes.own"), value: (row) => t(`votes.own.${this.#ownVote(row)}`) },
        { label: t("votes.deadline"), type: "time", value: (row) => row.deadline_ms },
      ],
    })}`;
    return html`${this.#obstacle() ? nothing : html`<div class="buttons"><a class="button second" href="#/votes/new">${t("propose.title")}</a></div>`}
      ${list("open", ballots.filter((one) => one.outcome === "open"))}${list("closed", ballots.filter((one) => one.outcome !== "open"))}
      <p class=${isComplete ? "field-hint" : "inset-text"}>${t(isComplete ? "votes.history" : "votes.incomplete", { days })}</p>`;
  }

  #detail(ballot: Ballot): unknown {
    const { names, voters } = this.#votes;
    const { approvals, rejections, deadline_ms: deadlineMs, ready, needed } = ballot;
    const people = (ids: string[]): string => listed(ids.map((id) => nameIn(names, id)));
    const waiting = ballot.outcome === "open" ? voters.filter((id) => !approvals.includes(id) && !rejections.includes(id)) : [];
    return html`<h2>${this.#title(ballot)}</h2>
      ${summaryList([
        [t("votes.status"), status(ballot)], [t("votes.proposer"), ballot.proposer && nameIn(names, ballot.proposer)], [t("votes.approvals"), tally(ballot)],
        [t("votes.approvedBy"), people(approvals)], [t("votes.rejectedBy"), people(rejections)], [t("votes.waitingFor"), people(waiting)],
        [t("votes.ready"), ready === null ? "" : t("votes.tally", { approving: ready, needed: needed ?? 0 })],
        [t(ballot.kind === "upgrade" ? "votes.effective" : "votes.deadline"), deadlineMs && formatTime(deadlineMs)],
      ])}
      ${ballot.fields.length ? html`<h3>${t("votes.details")}</h3>${fieldList(ballot.fields, names, plainLabel)}` : nothing}
      ${ballot.replaced.length ? html`<h3>${t("votes.replaced")}</h3>${fieldList(ballot.replaced, names, plainLabel)}` : nothing}
      ${ballot.digest ? html`<p><a href="/documents/${ballot.digest}" download>${t("votes.download")}</a></p>` : nothing}
      ${ballot.outcome === "open" ? html`<h2>${t("votes.cast")}</h2>${this.#obstacle() ?? this.#form(ballot)}` : nothing}
      ${this.#withdrawal(ballot)}`;
  }

  #form(ballot: Ballot): unknown {
    const { institution, names } = this.#votes;
    const [own, isProposal] = [this.#ownVote(ballot), ballot.kind === "proposal"];
    if (own === "approved" && ballot.kind === "upgrade") return html`<p>${t("votes.approvedAlready")}</p>`;
    const who = nameIn(names, institution);
    const field: FormField = isProposal
      ? { name: "approve", type: "radios", label: t("votes.question", { who }), hint: t(own === "none" ? "votes.hint" : "votes.changeHint"),
        choices: [{ value: "yes", label: t("votes.approve") }, { value: "no", label: t("votes.reject") }] }
      : { name: "approve", type: "checkbox", label: t("votes.confirm", { who }), hint: t(`votes.${ballot.kind}Hint`) };
    return form({
      button: t("votes.submit"),
      fields: [field],
      submit: async (values, key) => {
        const approve = !isProposal || values.text("approve") === "yes";
        const { outcome } = await this.api.post<{ outcome: string }>("votes", { ballot: ballot.id, approve }, key);
        await this.refresh(t(outcome === "accepted" || outcome === "rejected" ? `votes.done.${outcome}` : "votes.done"));
      },
    }, ballot.id);
  }
}
customElements.define("cs-votes", VotesPage);
