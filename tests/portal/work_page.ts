// A work page that uses every shared component. The test answers its requests in place of a gateway.

import { html } from "lit";
import { Fhir } from "../../web/client/fhir.js";
import { actionButton, form, keyFigures, scanField, tag, worklist, WorkPage } from "../../web/portal/parts/kit.ts";

interface Item {
  id: number;
  name: string;
  code: string;
  day: string | null;
  amount: number;
  status: string;
}

class ExamplePage extends WorkPage {
  protected readonly application = "example";
  #items: Item[] = [];

  override async load(): Promise<void> {
    this.#items = await this.api.get<Item[]>("items");
  }

  override view(): unknown {
    return html`${keyFigures([{ label: "Items", value: String(this.#items.length) }, { label: "Denied", value: "3", tone: "bad" }])}
      ${scanField({ label: "Pack", hint: "Scan the 2D code.", scan: async (code, key) => {
        await this.api.post("scans", { code }, key);
        return "Received.";
      } })}
      ${worklist<Item>({
        name: "items", caption: "Items", empty: "There are no items.", rows: this.#items, key: (row) => row.id, href: (row) => `#/items/${row.id}`,
        columns: [
          { label: "Patient", value: (row) => row.name },
          { label: "Code", type: "code", value: (row) => row.code },
          { label: "Day", type: "date", value: (row) => row.day },
          { label: "Amount", type: "money", currency: "USD", value: (row) => row.amount },
          { label: "Status", filter: true, value: (row) => row.status, render: (row) => tag(row.status, row.status === "Denied" ? "bad" : "warning") },
        ],
        actions: (row) => this.may("example.pay") ? actionButton({ label: "Pay", subject: row.name, run: async (key) => {
          await this.api.post(`items/${row.id}/payments`, {}, key);
          await this.refresh(`Paid ${row.name}.`);
        } }) : "",
      })}
      <h2>Appeal</h2>
      ${form({
        button: "Send",
        fields: [
          { name: "reason", label: "Reason", hint: "The payer reads this." },
          { name: "amount", type: "number", label: "Disputed amount", min: 1 },
          { name: "kind", type: "radios", label: "Kind", value: "full", choices: [{ value: "full", label: "Full" }, { value: "part", label: "Partial" }] },
          { name: "file", type: "file", label: "Letter", optional: true, maxBytes: 10_000 },
        ],
        submit: async (values, key) => {
          await this.api.post("appeals", { reason: values.text("reason"), amount: values.number("amount"), letter: await values.file("file")?.text() }, key);
          await this.refresh("Appeal sent.");
        },
      })}`;
  }
}
customElements.define("cs-example", ExamplePage);

const shift = { fhir: new Fhir(`${location.origin}/fhir`, () => "token"), accessToken: async () => "token" };
document.querySelector(".page")?.append(Object.assign(document.createElement("cs-example"), { shift }));
