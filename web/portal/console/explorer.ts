// The explorer. It opens on a feed of transactions. Its other addresses below `#/explorer` are `feed/TOP/END`, `blocks[/TOP]`,
// `block/HEIGHT[/START]`, `transaction/ID` and `identity/ID[/CURSOR]`.

import { html, nothing, type TemplateResult } from "lit";
import { actionButton, backLink, form, formatTime, InputError, number, summaryList, t, tag, WorkPage } from "../parts/kit.ts";
import { addTexts, has } from "../parts/language.js";
import { short } from "../parts/names.js";
import { code, type Field, fieldList, identityLink, nameIn, type Names } from "./fields.ts";
import de from "./texts/feed-de.ts";
import en from "./texts/feed-en.ts";

addTexts({ en, de });

interface Operation { name: string; fields: Field[] | null; result: Field[] | null }
interface LedgerEvent { cursor: string; height: number; kind: string; time_ms: number; transaction: string; fields: Field[] | null }
/** A block that the node does not keep has only `height` and `missing`. */
interface Summary { height: number; missing?: "pruned" | "snapshot"; id: string; time_ms: number; proposer: string; transactions: number }
interface Blocks { height: number; blocks: Summary[]; names: Names }
interface Row { id: string; sender: string; operations: string[]; code: string }
interface FeedRow extends Row { height: number; time_ms: number; sender_kind: string }
interface Feed { rows: FeedRow[]; next: { top: number; end: number } | null; has_gaps: boolean; missing: string; names: Names }
interface Block extends Summary {
  header?: Field[];
  rows: Row[];
  operations?: Operation[];
  events?: LedgerEvent[];
  next?: number | null;
  names: Names;
}
interface Transaction {
  id: string; missing?: string; is_withheld: boolean; height: number; time_ms: number; sender: string; code: string; cause: string; failed: number | null;
  operations: Operation[]; names: Names;
}
interface Identity { id: string; kind: string; fields: Field[]; events: LedgerEvent[]; next: string | null; first_height: number; names: Names }

const blockLink = (height: number): TemplateResult => html`<a href="#/explorer/block/${height}">${t("explorer.block", { height })}</a>`;
const transactionLink = (id: string): TemplateResult => html`<a href="#/explorer/transaction/${id}">${t("explorer.transaction", { id: short(id) })}</a>`;
const outcome = (result: string): unknown => (result === "ok" ? tag(t("explorer.ok"), "good") : tag(t("explorer.refused"), "bad"));
const more = (href: string, text: string): TemplateResult => html`<a class="button second" href=${href}>${text}</a>`;
const senderLink = (names: Names, id: string): unknown => (id ? identityLink(names, id) : t("explorer.unnamed"));
const notKept = (reason: string): TemplateResult => html`<p class="inset-text">${t(`explorer.missing.${reason}`)}</p>`;

/** Describes a transaction in one sentence for each kind of operation, such as "Riverside wrote a prescription." */
function describe(row: FeedRow, names: Names): string {
  const kind = `explorer.kind.${row.sender_kind}`;
  const sender = row.sender ? names[row.sender] ?? t(has(kind) ? kind : "explorer.kind.other", { id: short(row.sender) }) : t("explorer.unnamed");
  const keys = row.operations.map((name) => [`feed.${name}`, `feed.${name.split(".")[0]}`].find(has) ?? "feed.other");
  return [...new Set((row.code === "ok" ? keys : ["feed.refused"]).map((key) => t(key, { sender })))].join(" ");
}

/** The server pages these tables, so they are not worklists. They share a worklist's layout. */
const table = (caption: string, labels: string[], rows: unknown[][]): TemplateResult => html`<div class="worklist-table plain"><table>
  <caption class="hidden">${caption}</caption>
  <thead><tr>${labels.map((label) => html`<th scope="col">${label}</th>`)}</tr></thead>
  <tbody>${rows.map(([first, ...cells]) => html`<tr><th scope="row">${first}</th>
    ${cells.map((cell, index) => html`<td data-label=${labels[index + 1]}><div>${cell}</div></td>`)}</tr>`)}</tbody></table></div>`;

const operationList = (operations: Operation[], names: Names, failed: number | null = null): TemplateResult[] =>
  operations.map(({ name, fields, result }, index) => html`<section class="ledger-card">
    <h3>${number(index + 1)}. ${code(name)} ${index === failed ? tag(t("explorer.refused"), "bad") : nothing}</h3>
    ${fieldList(fields, names)}
    ${result?.length === 0 ? nothing : html`<h4>${t("explorer.result")}</h4>${fieldList(result, names)}`}</section>`);

const eventList = (events: LedgerEvent[], names: Names): TemplateResult => html`<h3>${t("explorer.events")}</h3>
  ${events.length ? events.map((event) => html`<details class="ledger-event"><summary>${code(event.kind)} <span class="soft">${formatTime(event.time_ms)}</span></summary>
    <p>${blockLink(event.height)}${event.height ? html` · ${transactionLink(event.transaction)}` : nothing}</p>
    ${fieldList(event.fields, names)}</details>`) : html`<p>${t("explorer.noEvents")}</p>`}`;

class ExplorerPage extends WorkPage {
  protected readonly application = "console";
  #content: () => unknown = () => nothing;

  override async load(): Promise<void> {
    const [kind, id = "", position] = this.path;
    const show = async <Value>(path: string, query: Record<string, string | undefined>, render: (value: Value) => unknown): Promise<void> => {
      const value = await this.api.get<Value>(path, query);
      this.#content = () => render(value);
    };
    const part = encodeURIComponent(id);
    if (kind === "block") return show<Block>(`blocks/${part}`, { start: position }, (block) => this.#block(block));
    if (kind === "transaction") return show<Transaction>(`transactions/${part}`, {}, (transaction) => this.#transaction(transaction));
    if (kind === "identity") return show<Identity>(`identities/${part}`, { after: position }, (identity) => this.#identity(identity));
    if (kind === "blocks") return show<Blocks>("blocks", { top: id || undefined }, (blocks) => this.#blocks(blocks));
    return show<Feed>("transactions", { top: id || undefined, end: position }, (feed) => this.#feed(feed));
  }

  override view(): unknown {
    const isDetail = ["block", "transaction", "identity"].includes(this.path[0]);
    if (isDetail) return html`${backLink("#/explorer", t("explorer.back"))}${this.#content()}`;
    const isBlocks = this.path[0] === "blocks";
    return html`<div class="explorer-search">${this.#search()}</div>
      <nav class="tabs" aria-label=${t("explorer.title")}>
        <a href="#/explorer" aria-current=${isBlocks ? "false" : "page"}>${t("explorer.column.transactions")}</a>
        <a href="#/explorer/blocks" aria-current=${isBlocks ? "page" : "false"}>${t("explorer.blocks")}</a>
      </nav>${this.#content()}`;
  }

  #search(): unknown {
    return form({
      button: t("explorer.search"),
      fields: [{ name: "q", label: t("explorer.query"), hint: t("explorer.queryHint"), maxLength: 200 }],
      submit: async (values) => {
        const found = await this.api.get<{ kind: string; id: string }>("search", { q: values.text("q") });
        if (["none", "ambiguous"].includes(found.kind)) throw new InputError(t(`explorer.${found.kind}`), "q");
        location.hash = `#/explorer/${found.kind}/${found.id}`;
      },
    });
  }

  #feed({ rows, next, has_gaps: hasGaps, missing, names }: Feed): unknown {
    const cells = (row: FeedRow): unknown[] => [
      html`<a href="#/explorer/transaction/${row.id}">${describe(row, names)}</a>`, formatTime(row.time_ms), outcome(row.code), blockLink(row.height),
    ];
    const labels = ["transaction", "time", "outcome", "height"].map((name) => t(`explorer.column.${name}`));
    return html`${rows.length ? table(t("explorer.column.transactions"), labels, rows.map(cells)) : html`<p class="empty-state">${t("explorer.noTransactions")}</p>`}
      ${hasGaps ? html`<p class="inset-text">${t("explorer.gaps")}</p>` : nothing}${missing ? notKept(missing) : nothing}
      ${next ? html`<div class="buttons">${more(`#/explorer/feed/${next.top}/${next.end}`, t("explorer.olderTransactions"))}</div>` : nothing}`;
  }

  #blocks({ height, blocks, names }: Blocks): unknown {
    const [top, lowest] = [blocks[0].height, blocks.at(-1)?.height ?? 0];
    const missing = blocks.find((block) => block.missing)?.missing;
    const cells = (block: Summary): unknown[] => block.missing
      ? [tag(t("explorer.notKept"), "neutral"), "–", "–"]
      : [formatTime(block.time_ms), block.proposer ? nameIn(names, block.proposer) : "–", number(block.transactions)];
    return html`${missing ? notKept(missing) : nothing}
      ${table(t("explorer.blocks"), ["height", "time", "proposer", "transactions"].map((name) => t(`explorer.column.${name}`)),
        blocks.map((block) => [blockLink(block.height), ...cells(block)]))}
      <div class="buttons">${top < height ? more(`#/explorer/blocks/${top + blocks.length}`, t("explorer.newer")) : nothing}
        ${lowest > 0 ? more(`#/explorer/blocks/${lowest - 1}`, t("explorer.older")) : nothing}</div>`;
  }

  #block(block: Block): unknown {
    const { height, names, rows } = block;
    const title = html`<h2>${t("explorer.block", { height })}</h2>`;
    const next = block.next ? html`<div class="buttons">${more(`#/explorer/block/${height}/${block.next}`, t("explorer.more"))}</div>` : nothing;
    if (block.missing) return html`${title}${notKept(block.missing)}${block.missing === "pruned" ? eventList(block.events ?? [], names) : nothing}${next}`;
    const transactions = rows.length
      ? table(t("explorer.column.transactions"), ["transaction", "operations", "sender", "outcome"].map((name) => t(`explorer.column.${name}`)),
        rows.map((row) => [transactionLink(row.id), code(row.operations.join(", ")), senderLink(names, row.sender), outcome(row.code)]))
      : html`<p>${t("explorer.empty")}</p>`;
    return html`${title}
      ${summaryList([[t("explorer.column.time"), formatTime(block.time_ms)], [t("explorer.column.proposer"), block.proposer && identityLink(names, block.proposer)],
        [t("explorer.column.transactions"), number(block.transactions)], [t("explorer.id"), code(block.id)], [t("explorer.previous"), height ? blockLink(height - 1) : ""]])}
      ${block.operations ? html`<p>${t("explorer.missing.genesis")}</p>${operationList(block.operations, names)}` : transactions}${next}
      <details><summary>${t("explorer.header")}</summary>${fieldList(block.header ?? [], names)}</details>`;
  }

  #transaction(transaction: Transaction): unknown {
    const { id, names } = transaction;
    const title = html`<h2>${t("explorer.transaction", { id: short(id) })}</h2>`;
    if (transaction.missing) return html`${title}${notKept(transaction.missing)}`;
    const reason = transaction.code === "ok" ? "" : html`${code(transaction.code)} <span lang="en">${transaction.cause}</span>`;
    const receipt = html`<p>${actionButton({ label: t("explorer.receipt"), run: () => this.api.download(`transactions/${id}/receipt`, `${id}.receipt`) })}</p>
      <p class="field-hint">${t("explorer.receiptHint")} ${code("consilium receipt verify")}</p>`;
    return html`${title}
      ${summaryList([[t("explorer.column.outcome"), outcome(transaction.code)], [t("explorer.reason"), reason],
        [t("explorer.column.sender"), senderLink(names, transaction.sender)], [t("explorer.column.time"), formatTime(transaction.time_ms)],
        [t("explorer.column.height"), blockLink(transaction.height)], [t("explorer.id"), code(id)]])}
      ${transaction.is_withheld ? html`<p class="inset-text">${t("explorer.withheld")}</p>` : receipt}
      <h2>${t("explorer.column.operations")}</h2>${operationList(transaction.operations, names, transaction.failed)}`;
  }

  #identity({ id, kind, fields, events, next, first_height: firstHeight, names }: Identity): unknown {
    return html`<h2>${names[id] ?? t(`explorer.kind.${kind || "other"}`, { id: short(id) })}</h2>
      ${summaryList([[t("explorer.id"), code(id)]])}
      ${kind ? html`<details><summary>${t("explorer.entry")}</summary>${fieldList(fields, names)}</details>` : html`<p>${t("explorer.noIdentity")}</p>`}
      ${firstHeight ? html`<p class="inset-text">${t("explorer.eventsFrom", { height: firstHeight })}</p>` : nothing}
      ${eventList(events, names)}
      ${next ? html`<div class="buttons">${more(`#/explorer/identity/${id}/${next}`, t("explorer.later"))}</div>` : nothing}`;
  }
}
customElements.define("cs-explorer", ExplorerPage);
