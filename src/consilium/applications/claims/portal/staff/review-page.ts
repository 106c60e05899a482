// The payer's worklists of claims, prior authorisations and suspected duplicates, and the decision on one of them.

import { html, nothing, type TemplateResult } from "lit";
import { backLink, type Choice, form, formatDate, formatMoney, type FormValues, keyFigures, number, t, worklist, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { money, reasonText } from "../words.ts";
import { claimColumns, statusTag } from "./claim-columns.ts";
import { claimFinder, claimPath, claimSummary, linesTable } from "./claim-view.ts";
import type { Claim, ClaimDetail, Worklist } from "./types.ts";

const REASON_CHARS_MAX = 199;
const VIEWS = { adjudication: "undecided", authorisations: "authorisations", duplicates: "duplicates" };

/** Returns the possible decisions, of which the first follows the plan if the coverage has one. */
function choices({ claim, lines, proposal }: ClaimDetail): Choice[] {
  // A denial would replace the amounts of the earlier approval. The plan's decision answers such an appeal instead.
  const wasApproved = claim.status === "appealed" && proposal?.outcome === "granted" && lines.some((line) => line.paid);
  const amounts = { paid: money(proposal?.paid ?? null, claim.currency), share: money(proposal?.patient_share ?? null, claim.currency) };
  const outcome = proposal?.outcome === "granted" && claim.currency ? t("adjudication.amounts", amounts) : "";
  const byPlan = proposal && { value: "by-plan", label: t(`adjudication.byPlan.${proposal.outcome}`), hint: [outcome, ...proposal.reasons.map(reasonText)].join(" ") };
  return [
    ...(byPlan ? [byPlan] : []),
    { value: "grant", label: t("adjudication.grant"), hint: t("adjudication.grant.hint") },
    ...(claim.use === "claim" ? [{ value: "amount", label: t("adjudication.part"), hint: t("adjudication.part.hint") }] : []),
    ...(wasApproved ? [] : [{ value: "deny", label: t("adjudication.deny"), hint: t("adjudication.deny.hint") }]),
  ];
}

class ReviewPage extends WorkPage {
  protected readonly application = "claims";
  protected override refreshIntervalMs = 15_000;
  protected readonly name: keyof typeof VIEWS = "adjudication";
  #list: Worklist | undefined;
  #detail: ClaimDetail | undefined;

  override async load(): Promise<void> {
    if (this.path[0]) this.#detail = await this.api.get(claimPath(this.path[0]), { side: "payer" });
    else this.#list = await this.api.get("desk/claims", { view: VIEWS[this.name] });
  }

  override view(): unknown {
    if (this.#detail) return this.#claim(this.#detail);
    const list = this.#list;
    if (!list) return nothing;
    const overdue = list.rows.filter((row) => (row.due_ms ?? Infinity) < Date.now()).length;
    return html`${this.name === "adjudication" ? keyFigures([
        { label: t("adjudication.figure.claims"), value: number(list.counts.claims ?? 0) },
        { label: t("adjudication.figure.duplicates"), value: number(list.counts.duplicates ?? 0), tone: list.counts.duplicates ? "warning" : "neutral" },
        { label: t("adjudication.figure.authorisations"), value: number(list.counts.authorisations ?? 0) },
        { label: t("claims.overdue"), value: number(overdue), tone: overdue ? "bad" : "neutral" },
      ]) : nothing}
      ${worklist<Claim>({
        name: this.name, caption: t(`${this.name}.title`), empty: t(`${this.name}.none`), rows: list.rows, isTruncated: list.is_truncated,
        key: (row) => row.id, href: (row) => `#/${this.name}/${row.id}`,
        columns: claimColumns("patient", "services", "provider", "day", "charged", "due", ...(this.name === "authorisations" ? [] : ["status" as const])),
      })}
      ${list.is_truncated ? claimFinder((typed) => this.#find(typed)) : nothing}
      ${list.failures.length ? html`<h2>${t("adjudication.unread")}</h2><p>${t("adjudication.unread.hint")}</p>
        <ul class="rows">${list.failures.map((failure) => html`<li><span class="code">${failure.id}</span> <span lang="en">${failure.error}</span></li>`)}</ul>` : nothing}`;
  }

  async #find(typed: string): Promise<void> {
    const { claim } = await this.api.get<ClaimDetail>(claimPath(typed), { side: "payer" });
    await this.navigate(`#/${this.name}/${claim.id}`);
  }

  #claim(detail: ClaimDetail): TemplateResult {
    const { claim, similar } = detail;
    return html`${backLink(`#/${this.name}`, t("adjudication.back"))}${claimSummary(detail, "members")}
      ${detail.is_suspected_duplicate ? html`<h3>${t("duplicates.compare")}</h3>${similar.length ? nothing : html`<p>${t("duplicates.unseen")}</p>`}` : nothing}
      ${similar.map(({ claim: other, lines }) => html`<p><a href="#/${this.name}/${other.id}">${t("claims.heading", { number: other.number })}</a> ·
        ${other.provider} · ${other.submitted_ms === null ? nothing : formatDate(other.submitted_ms)} ${statusTag(other)}</p>
        ${linesTable(other, lines, t("claims.heading", { number: other.number }))}`)}
      ${claim.status === "granted" && claim.use === "claim" && this.may("claims.pay") ? html`<p><a class="button" href="#/payments">${t("payments.nav")}</a></p>` : nothing}
      ${claim.due_ms === null ? nothing : this.#decision(detail)}`;
  }

  #decision(detail: ClaimDetail): unknown {
    const { claim, proposal, is_suspected_duplicate: isSuspected } = detail;
    const needsReason = (decision: string): boolean => decision === "deny" || (isSuspected && (decision !== "by-plan" || proposal?.outcome === "granted"));
    const validate = (values: FormValues): string | undefined =>
      (needsReason(values.text("decision")) && !values.text("reason") ? t("adjudication.reason.missing") : undefined);
    const validateAmount = (values: FormValues): string | undefined => {
      const isWanted = values.text("decision") === "amount";
      return isWanted === Boolean(values.text("amount")) ? undefined : t(isWanted ? "adjudication.amount.missing" : "adjudication.amount.unused");
    };
    return form({
      fields: [
        { name: "decision", type: "radios", label: t("adjudication.decision"), choices: choices(detail), value: proposal && !isSuspected ? "by-plan" : undefined },
        ...(claim.use === "claim" ? [{ name: "amount", type: "number" as const, label: t("adjudication.amount"), min: 0, optional: true, validate: validateAmount }] : []),
        { name: "reason", label: t("claims.reason"), hint: t(isSuspected ? "duplicates.reason.hint" : "adjudication.reason.hint"), optional: !isSuspected, maxLength: REASON_CHARS_MAX, validate },
      ],
      button: t("adjudication.record"),
      submit: async (values, key) => {
        const chosen = values.text("decision") === "amount" ? { decision: "grant", amount: String(values.number("amount")) } : { decision: values.text("decision") };
        const decision = { ...chosen, reason: values.text("reason"), reviewed: true };
        const summary = await this.api.post<{ state: string; granted: string | null } | undefined>(`claims/${claim.id}/decision`, decision, key);
        if (!summary) return this.navigate(`#/${this.name}`, t("claims.withheld"));
        const { state, granted } = summary;
        const outcome = decision.decision === "deny" || state === "denied" ? "denied" : state === "failed" || state === "pended" ? state : "granted";
        const isOwed = outcome === "granted" && claim.use === "claim" && granted !== null;
        const owed = isOwed ? t("adjudication.owed", { amount: formatMoney(Number(granted), claim.currency) }) : "";
        await this.navigate(`#/${this.name}`, `${t(`adjudication.done.${outcome}`, { number: claim.number, name: claim.patient })} ${owed}`);
      },
    });
  }
}
customElements.define("cs-adjudication", ReviewPage);
customElements.define("cs-authorisations", class extends ReviewPage {
  protected override readonly name = "authorisations";
});
customElements.define("cs-duplicates", class extends ReviewPage {
  protected override readonly name = "duplicates";
});
