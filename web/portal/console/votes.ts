// The network's votes: `#/votes` lists them, `#/votes/ID` shows one with the form for the institution's vote, and
// `#/votes/new` makes a proposal. `#/votes/request/ID` shows a vote or key change that awaits two operators.

import { html, nothing } from "lit";
import { actionButton, backLink, type Field as FormField, form, formatTime, summaryList, t, tag, type Tone, worklist, WorkPage } from "../parts/kit.ts";
import { has, listed } from "../parts/language.js";
import { short } from "../parts/names.js";
import { type Field, fieldList, nameIn, type Names, plainLabel } from "./fields.ts";
import { type ApplicationVote, type Draft, operationTitle, proposalForm } from "./proposal-form.ts";
import { APPROVALS_NEEDED, type OperatorRequest, requestDetail, requestList, type TwoPersonRule } from "./requests.ts";

interface Ballot {
  id: string;
  kind: "proposal" | "upgrade" | "document" | "direct";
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
  /** The request that casts a direct vote, or null if the operator must upload a file. */
  change: Record<string, string> | null;
}

interface Votes {
  ballots: Ballot[];
  application_votes: ApplicationVote[];
  /** Null unless the institution requires two operators. */
  operators: TwoPersonRule | null;
  has_voting_key: boolean;
  is_complete: boolean;
  history_days: number;
  institution: string;
  voters: string[];
  names: Names;
  /** The institution that runs each validator, by key. */
  validators: Record<string, string>;
}

const AWAITING_OPERATORS = "awaiting_operators";
const TONES: Record<Ballot["outcome"], Tone> = { open: "info", accepted: "good", rejected: "bad", withdrawn: "neutral", lapsed: "neutral" };
const status = (ballot: Ballot): unknown => tag(t(`votes.outcome.${ballot.outcome}`), TONES[ballot.outcome]);
const tally = ({ approving, needed }: Ballot): string => (approving === null || needed === null ? "" : t("votes.tally", { approving, needed }));

class VotesPage extends WorkPage {
  protected readonly application = "console";
  #votes!: Votes;
  readonly #draft: Draft = {};

  override async load(): Promise<void> {
    this.#votes = await this.api.get<Votes>("votes");
  }

  override view(): unknown {
    if (!this.path[0]) return this.#list();
    if (this.path[0] === "new") return html`${backLink("#/votes", t("votes.back"))}<h2>${t("propose.title")}</h2>${this.#obstacle() ?? this.#proposalForm()}`;
    if (this.path[0] === "request") return html`${backLink("#/votes", t("votes.back"))}${this.#request()}`;
    const ballot = this.#votes.ballots.find((one) => one.id === this.path[0]);
    return html`${backLink("#/votes", t("votes.back"))}${ballot ? this.#detail(ballot) : html`<p class="inset-text">${t("votes.gone")}</p>`}`;
  }

  /** Says why the user cannot vote or propose, or returns null. */
  #obstacle(): unknown {
    const { institution, voters } = this.#votes;
    if (!this.may("console.vote")) return html`<p>${t("votes.readOnly")}</p>`;
    if (!voters.includes(institution)) return html`<p>${t("votes.noValidator")}</p>`;
    return this.#votes.has_voting_key ? null : html`<p>${t("votes.noKey")}</p>`;
  }

  #proposalForm(): unknown {
    return proposalForm({ ...this.#votes, draft: this.#draft, changed: () => this.requestUpdate(), submit: (change, key) => this.#propose(change, key) });
  }

  async #propose(change: unknown, key: string): Promise<void> {
    const { ballot, outcome } = await this.api.post<{ ballot?: string; outcome?: string }>("proposals", { change }, key);
    if (outcome === AWAITING_OPERATORS) return this.#showAwaiting();
    if (ballot) return this.navigate(`#/votes/${ballot}`, t("propose.done"));
    return this.navigate("#/votes", t(outcome === "accepted" ? "votes.done.accepted" : "propose.voteOpen"));
  }

  #withdrawal({ id, kind, proposer, outcome }: Ballot): unknown {
    if (kind !== "proposal" || outcome !== "open" || proposer !== this.#votes.institution || !this.may("console.vote")) return nothing;
    return actionButton({ label: t("propose.withdraw"), run: async (key) => {
      const answer = await this.api.post<{ outcome: string }>(`proposals/${id}/withdrawal`, {}, key);
      await (answer.outcome === AWAITING_OPERATORS ? this.#showAwaiting() : this.refresh(t("propose.withdrawn")));
    } });
  }

  #showAwaiting(): Promise<void> {
    return this.navigate("#/votes", t("requests.filed"));
  }

  #request(): unknown {
    const { operators: rule, institution, names } = this.#votes;
    const request = rule?.requests.find(({ id }) => id === this.path[1]);
    if (!rule || !request) return html`<p class="inset-text">${t("requests.gone")}</p>`;
    return requestDetail({
      rule, request, institution, names, chainId: this.session.chainId, title: this.#requestTitle(request), ballotId: this.#ballotOf(request)?.id,
      maySign: this.may("console.vote"),
      submit: async (statement, key) => {
        const { approvals, is_performed: isPerformed } = await this.api.post<{ approvals: number; is_performed: boolean }>("statements", statement, key);
        const notice = approvals < APPROVALS_NEEDED ? "requests.approved" : "requests.notPerformed";
        await this.navigate("#/votes", t(isPerformed ? "requests.performed" : statement.approve ? notice : "requests.declined"));
      },
    });
  }

  #ballotOf({ fields }: OperatorRequest): Ballot | undefined {
    const proposal = fields?.find(({ name }) => name === "proposal")?.value;
    return this.#votes.ballots.find(({ id }) => id === proposal);
  }

  #requestTitle(request: OperatorRequest): string {
    const field = (name: string): Field | undefined => request.fields?.find((candidate) => candidate.name === name);
    const [ballot, change] = [this.#ballotOf(request), field("member") ?? field("change")];
    if (ballot && request.operation === "governance.vote") return t(`requests.vote.${field("approve")?.value}`, { title: this.#title(ballot) });
    if (ballot && request.operation === "governance.withdraw") return t("requests.withdraw", { title: this.#title(ballot) });
    if (change?.value && field("proposal")) {
      return t("requests.propose", { title: this.#title({ kind: "proposal", subject: change.value, fields: change.fields ?? [], version: null, digest: "" }) });
    }
    const value = (name: string): string => field(name)?.value ?? "";
    switch (request.operation) {
      case "rules.switch":
        return t("requests.from", {
          title: this.#title({ kind: "upgrade", subject: value("name"), fields: [], version: Number(value("version")), digest: "" }),
          when: formatTime(Number(value("from_ms"))),
        });
      case "documents.adopt":
        return value("document") ? t("requests.adopt", { name: value("name"), document: short(value("document")) })
          : t("requests.vote.true", { title: t("votes.document.drop", { name: value("name") }) });
      case "writing.stop": return t("requests.vote.true", { title: t("votes.ban", { who: nameIn(this.#votes.names, value("author")) }) });
      case "custody.leave": return t(`requests.leave.${value("is_leaving")}`);
      default: return operationTitle(request.operation);
    }
  }

  #title({ kind, subject, fields, version, digest }: Pick<Ballot, "kind" | "subject" | "fields" | "version" | "digest">): string {
    const value = (name: string): string => fields.find((field) => field.name === name)?.value ?? "";
    if (kind === "upgrade") return t(`votes.upgrade.${subject === "shared" ? "protocol" : version ? "on" : "off"}`, { name: subject, version: version ?? 0 });
    if (kind === "document") return t(digest ? "votes.document.adopt" : "votes.document.drop", { name: subject, document: value("name"), version: value("version") });
    const { names, validators } = this.#votes;
    if (kind === "direct") return subject === "writing.stop" ? t("votes.ban", { who: nameIn(names, value("institution")) }) : `${operationTitle(subject)}: ${value("name")}`;
    const institution = value("institution") || validators[value("key")];
    const who = value("name") || (institution ? nameIn(names, institution) : short(value("key")));
    return has(`votes.kind.${subject}`) ? t(`votes.kind.${subject}`, { who, factor: value("factor"), sharing: value("default") }) : subject;
  }

  #ownVote({ approvals, rejections }: Ballot): "approved" | "rejected" | "none" {
    const { institution } = this.#votes;
    return approvals.includes(institution) ? "approved" : rejections.includes(institution) ? "rejected" : "none";
  }

  #list(): unknown {
    const { ballots, operators, is_complete: isComplete, history_days: days } = this.#votes;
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
      ${operators ? requestList(operators, (request) => this.#requestTitle(request)) : nothing}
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
    if (own === "approved" && ballot.kind === "direct") return html`<p>${t("votes.done")}</p>`;
    if (ballot.kind === "direct" && !ballot.change) return html`<p><a href="#/votes/new">${t("votes.needsFile")}</a></p>`;
    const who = nameIn(names, institution);
    const field: FormField = isProposal
      ? { name: "approve", type: "radios", label: t("votes.question", { who }), hint: t(own === "none" ? "votes.hint" : "votes.changeHint"),
        choices: [{ value: "yes", label: t("votes.approve") }, { value: "no", label: t("votes.reject") }] }
      : { name: "approve", type: "checkbox", label: t("votes.confirm", { who }), hint: t(`votes.${ballot.kind}Hint`) };
    return form({
      button: t("votes.submit"),
      fields: [field],
      submit: async (values, key) => {
        if (ballot.change) return this.#propose(ballot.change, key);
        const approve = !isProposal || values.text("approve") === "yes";
        const { outcome } = await this.api.post<{ outcome: string }>("votes", { ballot: ballot.id, approve }, key);
        if (outcome === AWAITING_OPERATORS) return this.#showAwaiting();
        return this.refresh(t(outcome === "accepted" || outcome === "rejected" ? `votes.done.${outcome}` : "votes.done"));
      },
    }, ballot.id);
  }
}
customElements.define("cs-votes", VotesPage);
