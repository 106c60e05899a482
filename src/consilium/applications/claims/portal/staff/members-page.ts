// Coverages. The clerk checks eligibility at `#/eligibility/<id>`, and the payer replaces a lost card at `#/members/<id>`.

import { html, nothing, type TemplateResult } from "lit";
import { actionButton, backLink, form, formatDate, number, summaryList, t, worklist, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { memberCard, validity } from "../member-card.ts";
import { money } from "../words.ts";
import { cardScan } from "./card-scan.ts";
import { claimColumns } from "./claim-columns.ts";
import { coverageTag, memberList } from "./member-list.ts";
import type { Claim, Eligibility, Limit, Member, Members, NewCard, Side } from "./types.ts";

function benefits({ benefits: entries, currency }: Eligibility): TemplateResult {
  return html`<h3>${t("members.benefits")}</h3><div class="claim-lines" role="region" aria-label=${t("members.benefits")} tabindex="0"><table>
    <thead><tr><th scope="col">${t("claims.service")}</th>${["price", "copay", "percent"].map((name) => html`<th scope="col" class="amount">${t(`members.${name}`)}</th>`)}
      <th scope="col">${t("members.authorisation")}</th></tr></thead>
    <tbody>${entries.map((entry) => html`<tr><th scope="row">${entry.title}<span class="cell-note">${entry.codes.join(", ")}</span></th>
      <td class="amount">${money(entry.price, currency)}</td><td class="amount">${money(entry.copay || null, currency)}</td>
      <td class="amount">${entry.percent ? number(entry.percent / 100, { style: "percent" }) : t("members.notCovered")}</td>
      <td>${entry.needs_authorisation ? t("members.required") : nothing}</td></tr>`)}</tbody></table></div>`;
}

class EligibilityPage extends WorkPage {
  protected readonly application = "claims";
  protected readonly side: Side = "provider";
  #members: Members | undefined;
  #eligibility: Eligibility | undefined;
  #newCard: NewCard | undefined;

  get #name(): string {
    return this.side === "provider" ? "eligibility" : "members";
  }

  override async load(): Promise<void> {
    const [id, day] = this.path;
    if (id) this.#eligibility = await this.api.get(`desk/members/${encodeURIComponent(id)}`, { side: this.side, day });
    else this.#members = await this.api.get("desk/members", { side: this.side });
  }

  override view(): unknown {
    if (this.#eligibility) return html`${backLink(`#/${this.#name}`, t(`${this.#name}.back`))}${this.#newCard ? this.#printout(this.#newCard) : this.#detail(this.#eligibility)}`;
    if (!this.#members) return nothing;
    return html`${this.side === "provider" ? cardScan(this.api, this.#name) : nothing}${memberList(this.api, this.#members, this.side, this.#name)}`;
  }

  #detail(found: Eligibility): TemplateResult {
    const { member, day, plan, currency, claims } = found;
    const isProvider = this.side === "provider";
    const used = (limit: Limit | null): string => (limit ? t("members.used", { used: money(limit.used, currency), total: money(limit.total, currency) }) : "");
    return html`<h2>${member.name}</h2>
      ${summaryList([
        [t("members.statusOn", { date: formatDate(day) }), coverageTag(member)],
        [t("claims.payer"), member.payer],
        [t("claims.card.number"), member.number],
        [t("claims.card.plan"), plan],
        [t("claims.card.valid"), validity(member.first_day, member.last_day)],
        [t("members.deductible"), used(found.deductible)],
        [t("members.outOfPocket"), used(found.out_of_pocket)],
      ])}
      ${isProvider && plan ? html`<p class="soft">${t("members.ownClaimsOnly")}</p>` : nothing}
      ${isProvider ? this.#providerActions(member, day) : this.#replacement(member)}
      ${found.benefits.length ? benefits(found) : nothing}
      <h3>${t("claims.title")}</h3>
      ${worklist<Claim>({
        name: "member-claims", caption: t("claims.title"), empty: t("members.noClaims"), rows: claims, key: (row) => row.id,
        href: (row) => `#/${isProvider ? "claims" : "adjudication"}/${row.id}`, columns: claimColumns("number", "day", "charged", "paid", "share", "status"),
      })}`;
  }

  #providerActions(member: Member, day: string): TemplateResult {
    return html`<p><a class="button" href="#/new-claim/${member.id}">${t("members.bill")}</a></p>
      <details><summary>${t("members.otherDay")}</summary>${form({
        fields: [{ name: "day", type: "date", label: t("claims.day"), value: day }],
        button: t("members.check"),
        submit: (values) => this.navigate(`#/eligibility/${member.id}/${values.text("day")}`),
      })}</details>`;
  }

  #replacement(member: Member): TemplateResult {
    return html`<details><summary>${t("members.replace")}</summary><p>${t("members.replace.effect", { name: member.name })}</p>
      ${actionButton({ label: t("members.replace.confirm"), style: "danger", run: async (key) => {
        this.#newCard = await this.api.post<NewCard | undefined>(`desk/members/${member.id}/replacement`, undefined, key);
        await (this.#newCard ? this.refresh(t("members.replace.done")) : this.navigate(`#/${this.#name}`, t("claims.withheld")));
      } })}</details>`;
  }

  #printout({ member, code, private_code: privateCode }: NewCard): TemplateResult {
    const plan = this.#eligibility?.plan ?? "";
    return html`<div class="card-printout">
      ${memberCard({ payer: member.payer, member: member.name, number: member.number, plan, firstDay: member.first_day, lastDay: member.last_day, code })}
      <h3>${t("members.privateCode")}</h3><p class="card-code private-code">${privateCode}</p><p>${t("members.privateCode.hint")}</p></div>
      <div class="buttons"><button type="button" @click=${() => window.print()}>${t("members.print")}</button></div>`;
  }
}
customElements.define("cs-eligibility", EligibilityPage);
customElements.define("cs-members", class extends EligibilityPage {
  protected override readonly side = "payer";
});
