// The data steward's worklist of licence requests to review and datasets to deliver.

import { html, nothing } from "lit";
import { actionButton, backLink, download, keyFigures, number, t, worklist } from "consilium-web/portal/parts/kit.ts";
import { DatasetsPage, orderColumns, orderDetails } from "./common.ts";
import type { Order } from "./types.ts";

const isDeliverable = ({ state, deliveries_left: left }: Order): boolean => state === "open" || state === "disputed" || (state === "accepted" && left > 0);
const isCollectable = ({ state, deliveries_left: left }: Order): boolean => (state === "accepted" || state === "delivered") && left === 0;
const needsAction = (order: Order): boolean => order.state === "asked" || isDeliverable(order);

class LicencesPage extends DatasetsPage {
  #orders: Order[] = [];

  override async load(): Promise<void> {
    const orders = (await this.api.get<Order[]>("orders")).filter((order) => order.offer.is_own);
    await this.loadNames(orders.map((order) => order.buyer));
    this.#orders = [...orders.filter(needsAction), ...orders.filter((order) => !needsAction(order))];
  }

  override view(): unknown {
    const order = this.#orders.find((one) => one.id === this.path[0]);
    if (!order) return this.#list();
    return html`${backLink("#/licences", t("licences.back"))}${orderDetails(order, [t("licences.buyer"), this.institution(order.buyer)])}
      ${order.state === "asked" ? this.#review(order) : isDeliverable(order) ? this.#delivery(order) : isCollectable(order) ? this.#collection(order) : nothing}`;
  }

  #list(): unknown {
    const waiting = this.#orders.filter((order) => order.state === "asked").length;
    return html`${keyFigures([
      { label: t("licences.waiting"), value: number(waiting), tone: waiting ? "warning" : "neutral" },
      { label: t("licences.deliverable"), value: number(this.#orders.filter(isDeliverable).length) },
    ])}
      ${worklist<Order>({
        name: "licences", caption: t("licences.title"), empty: t("licences.none"), rows: this.#orders, key: (row) => row.id, href: (row) => `#/licences/${row.id}`,
        columns: orderColumns({ label: t("licences.buyer"), filter: true, value: (row) => this.institution(row.buyer) }),
      })}`;
  }

  #review(order: Order): unknown {
    const button = (approve: boolean): unknown => actionButton({
      label: t(approve ? "licences.approve" : "licences.refuse"), style: approve ? "primary" : "second",
      run: async (key) => {
        await this.api.post(`orders/${order.id}/decision`, { approve }, key);
        await this.refresh(t(approve ? "licences.approved" : "licences.refused"));
      },
    });
    return html`<p>${t("licences.reviewHint")}</p><div class="buttons">${button(true)}${button(false)}</div>`;
  }

  #collection(order: Order): unknown {
    return actionButton({ label: t("licences.collect"), style: "primary", run: async (key) => {
      await this.api.post(`orders/${order.id}/collection`, {}, key);
      await this.refresh(t("licences.collected"));
    } });
  }

  #delivery(order: Order): unknown {
    if (!order.offer.view) return html`<p>${t("licences.useCommand")} <code class="offer-definition">consilium datasets deliver ${order.id} DATA --out FILE</code></p>`;
    return html`<p>${t("licences.deliverHint")}</p>${actionButton({ label: t("licences.deliver"), style: "primary", run: async (key) => {
      const response = await this.api.request("POST", `orders/${order.id}/delivery`, { key });
      download(`delivery-${order.id.slice(0, 8)}.sealed`, await response.blob());
      await this.refresh(t("licences.delivered", { buyer: this.institution(order.buyer) }));
    } })}`;
  }
}
customElements.define("cs-licences", LicencesPage);
