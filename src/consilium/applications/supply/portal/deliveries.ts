// Goods-in: "#/deliveries" lists the expected deliveries and takes scans, and "#/deliveries/ID" shows one delivery.

import { html, nothing } from "lit";
import { repeat } from "lit/directives/repeat.js";
import { actionButton, backLink, form, scanField, summaryList, t, tag, worklist, WorkPage } from "consilium-web/portal/parts/kit.ts";
import { conditionColumn, isUnfit, lotColumns, type LotLine, productName, quantityColumn } from "./lots.ts";
import { type ScanResult, verdictCard } from "./verdict.ts";

interface Delivery {
  id: string;
  sender: string;
  is_outside: boolean;
  is_return: boolean;
  packs: number;
  cases: string[];
  lines: LotLine[];
}

interface Scan {
  code: string;
  result: ScanResult;
}

const SHOWN_VERDICTS_MAX = 50;
const sender = (delivery: Delivery): string => delivery.sender || t("deliveries.unknownSender");

function status({ lines, is_return: isReturn }: Delivery): string {
  if (!lines.length) return "unreadable";
  if (lines.some((line) => line.condition === "recalled")) return "recalled";
  if (lines.some(isUnfit)) return "expired";
  return isReturn ? "return" : "expected";
}

function statusTag(delivery: Delivery): unknown {
  const name = status(delivery);
  return tag(t(`deliveries.status.${name}`), name === "expected" || name === "return" ? "info" : "bad");
}

class DeliveriesPage extends WorkPage {
  protected readonly application = "supply";
  protected override refreshIntervalMs = 30_000;
  #deliveries: Delivery[] = [];
  /** The latest scan, followed by the earlier ones that still need attention. The user may scan without looking at the screen. */
  #scans: Scan[] = [];
  #unpacks = true;

  override async load(): Promise<void> {
    this.#deliveries = await this.api.get<Delivery[]>("deliveries");
  }

  override view(): unknown {
    const delivery = this.#deliveries.find((one) => one.id === this.path[0]);
    return html`${this.path[0] ? backLink("#/deliveries", t("deliveries.back")) : nothing}
      ${scanField({ label: t("deliveries.scan"), hint: t("deliveries.scanHint"), button: t("deliveries.receive"), scan: (code, key) => this.#receive(code, key) })}
      <label class="stock-option"><input type="checkbox" .checked=${this.#unpacks}
        @change=${(event: Event) => (this.#unpacks = (event.target as HTMLInputElement).checked)}> ${t("deliveries.unpack")}</label>
      ${repeat(this.#scans, (scan) => scan, (scan) => verdictCard(scan.result, scan.code, this.#resolution(scan)))}
      ${delivery ? this.#details(delivery) : this.#list()}`;
  }

  async #receive(code: string, key: string, options: { quantity?: string; accept?: boolean } = {}): Promise<void> {
    const result = await this.api.post<ScanResult>("receipts", { code, unpack: this.#unpacks, ...options }, key);
    const open = this.#scans.filter((scan) => scan.code !== code && !scan.result.is_received);
    this.#scans = [{ code, result }, ...open].slice(0, SHOWN_VERDICTS_MAX);
    this.requestUpdate();
    // The next scan need not wait for the list.
    if (result.is_received) void this.refresh();
  }

  #focusScanner(): void {
    this.querySelector<HTMLElement>("cs-scan-field input")?.focus();
  }

  #resolution(scan: Scan): unknown {
    const { code, result } = scan;
    if (result.is_received) return nothing;
    const [line] = result.lines;
    const resend = async (key: string, options: { quantity?: string; accept?: boolean }): Promise<void> => {
      await this.#receive(code, key, options);
      this.#focusScanner();
    };
    const dismiss = html`<button type="button" class="quiet" @click=${() => {
      this.#scans = this.#scans.filter((other) => other !== scan);
      this.#focusScanner();
      this.requestUpdate();
    }}>${t("deliveries.dismiss")}</button>`;
    if (result.verdict === "needs_quantity" || (result.can_accept && !result.serial && !result.sscc)) {
      // The label can show an expiry date that has passed although the lot's has not.
      const quarantines = result.can_accept || isUnfit(line);
      return form({
        button: t(quarantines ? "deliveries.quarantine" : "deliveries.receiveQuantity"),
        secondary: dismiss,
        fields: [{ name: "quantity", type: "number", label: line.unit ? t("deliveries.quantityIn", { unit: line.unit }) : t("deliveries.quantity"),
          min: line.unit ? 0.000001 : 1, max: Number(line.quantity), integer: !line.unit, value: Number(line.quantity) }],
        submit: (values, key) => resend(key, { quantity: String(values.number("quantity")), accept: quarantines }),
      });
    }
    const label = t(result.verdict === "unverifiable" ? "deliveries.acceptUnverified" : "deliveries.quarantine");
    return html`<div class="stock-actions">${result.can_accept ? actionButton({ label, run: (key) => resend(key, { accept: true }) }) : nothing}${dismiss}</div>`;
  }

  #list(): unknown {
    return html`<h2>${t("deliveries.expected")}</h2>
      ${worklist<Delivery>({
        name: "deliveries", caption: t("deliveries.expected"), empty: t("deliveries.none"), rows: this.#deliveries,
        key: (row) => row.id, href: (row) => `#/deliveries/${row.id}`,
        columns: [
          { label: t("deliveries.sender"), filter: true, value: sender },
          { label: t("deliveries.contents"), value: (row) => [...new Set(row.lines.map(productName))].join("; ") },
          { label: t("deliveries.cases"), type: "number", value: (row) => row.cases.length },
          { label: t("deliveries.packs"), type: "number", value: (row) => row.packs },
          { label: t("stock.status"), filter: true, value: (row) => t(`deliveries.status.${status(row)}`), render: statusTag },
          { label: t("deliveries.lots"), type: "code", value: (row) => row.lines.map((line) => line.lot).join("; "), exportOnly: true },
          { label: t("deliveries.labels"), type: "code", value: (row) => row.cases.join("; "), exportOnly: true },
        ],
      })}`;
  }

  #details(delivery: Delivery): unknown {
    return html`<h2>${t("deliveries.from", { sender: sender(delivery) })}</h2>
      ${summaryList([
        [t("stock.status"), statusTag(delivery)],
        [t("deliveries.origin"), t(delivery.is_outside ? "deliveries.outside" : "deliveries.member")],
        [t("deliveries.labels"), delivery.cases.join(", ")],
      ])}
      ${worklist<LotLine>({
        name: "delivery", caption: t("deliveries.contents"), empty: t("deliveries.noList"), rows: delivery.lines, key: (row) => row.lot_id,
        columns: lotColumns(quantityColumn(t("deliveries.outstanding"), (row) => row.quantity), conditionColumn()),
      })}
      ${delivery.lines.length ? form({
        button: t("deliveries.receiveAll"),
        fields: [{ name: "counted", type: "checkbox", label: t("deliveries.counted"), hint: delivery.lines.some(isUnfit) ? t("deliveries.unfitHint") : undefined }],
        submit: async (_, key) => {
          await this.api.post(`deliveries/${delivery.id}/receipt`, { unpack: this.#unpacks }, key);
          await this.navigate("#/deliveries", t("deliveries.receivedAll", { sender: sender(delivery) }));
        },
      }) : nothing}`;
  }
}
customElements.define("cs-deliveries", DeliveriesPage);
