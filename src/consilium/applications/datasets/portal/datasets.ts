// The researcher's worklist of the institution's orders. A delivered file is opened here and shown as a table.

import { html, nothing } from "lit";
import { actionButton, backLink, form, t, worklist } from "consilium-web/portal/parts/kit.ts";
import { DatasetsPage, offerTitle, orderColumns, orderDetails } from "./common.ts";
import type { Dataset, Order } from "./types.ts";

const DELIVERY_BYTES_MAX = 16 * 1024 * 1024;
const PSEUDONYM = /^[0-9a-f]{32}$/;
const PSEUDONYM_CHARS_SHOWN = 8;

/** The table shows the start of a pseudonym. The export has all of it. */
const shown = (cell: string): string => (PSEUDONYM.test(cell) ? cell.slice(0, PSEUDONYM_CHARS_SHOWN) : cell);

class ResearchDatasetsPage extends DatasetsPage {
  #orders: Order[] = [];
  readonly #opened = new Map<string, Dataset>();

  override async load(): Promise<void> {
    const orders = (await this.api.get<Order[]>("orders")).filter((order) => order.is_own);
    await this.loadNames(orders.map((order) => order.offer.owner));
    this.#orders = orders.toReversed();
  }

  override view(): unknown {
    const order = this.#orders.find((one) => one.id === this.path[0]);
    if (!order) {
      return html`<p><a class="button" href="#/catalogue">${t("datasets.browse")}</a></p>${worklist<Order>({
        name: "datasets", caption: t("datasets.title"), empty: t("datasets.none"), rows: this.#orders, key: (row) => row.id, href: (row) => `#/datasets/${row.id}`,
        columns: orderColumns({ label: t("datasets.provider"), filter: true, value: (row) => this.institution(row.offer.owner) }),
      })}`;
    }
    const dataset = this.#opened.get(order.id);
    const isDelivered = ["delivered", "accepted", "earned"].includes(order.state);
    return html`${backLink("#/datasets", t("datasets.back"))}${orderDetails(order, [t("datasets.provider"), this.institution(order.offer.owner)])}
      ${dataset ? this.#table(order, dataset) : isDelivered ? this.#open(order) : nothing}`;
  }

  #open(order: Order): unknown {
    const dispute = actionButton({ label: t("datasets.dispute"), run: async (key) => {
      await this.api.post(`orders/${order.id}/dispute`, undefined, key);
      await this.refresh(t("datasets.disputed"));
    } });
    return html`<h3>${t("datasets.delivery")}</h3>${form({
      button: t(order.state === "delivered" ? "datasets.accept" : "datasets.open"),
      secondary: order.state === "delivered" ? dispute : nothing,
      fields: [{ name: "file", type: "file", label: t("datasets.file"), hint: t("datasets.fileHint"), maxBytes: DELIVERY_BYTES_MAX }],
      submit: async (values, key) => {
        const headers = { "Content-Type": "application/octet-stream" };
        const response = await this.api.request("POST", `orders/${order.id}/acceptance`, { body: values.file("file"), key, headers });
        this.#opened.set(order.id, await response.json());
        await this.refresh(t("datasets.accepted"));
      },
    })}`;
  }

  #table(order: Order, { columns, rows }: Dataset): unknown {
    return html`<h3>${t("datasets.delivery")}</h3>${worklist<number>({
      name: "dataset", caption: offerTitle(order.offer), empty: t("datasets.noRows"), rows: [...rows.keys()], key: (row) => row,
      columns: columns.map((label, column) => ({ label, value: (row: number) => rows[row][column], render: (row: number) => shown(rows[row][column] ?? "") })),
    })}`;
  }
}
customElements.define("cs-datasets", ResearchDatasetsPage);
