// On the first page: a quiet line that leads to the pages for everybody.

import { html, nothing } from "lit";
import { pagesFor } from "../area-pages.ts";
import { t } from "../parts/language.js";
import { nodeAddress } from "../parts/node.js";
import { Part } from "../parts/part.js";

class WaysIn extends Part {
  static properties = { pages: { state: true } };

  constructor() {
    super();
    /** @type {import("../areas.js").Listed[]} */
    this.pages = [];
  }

  async connectedCallback() {
    super.connectedCallback();
    this.pages = await pagesFor("everybody", null).catch(() => []); // Firefox aborts the imports when the user leaves to log in.
  }

  render() {
    const shown = this.pages.filter((one) => !one.isHidden && (one.isOffline || nodeAddress()));
    return shown.length ? html`<p class="ways-in">${t("welcome.everybody")}
      ${shown.map(({ name }) => html` <a href="#/${name}">${t(`${name}.title`)}</a>`)}</p>` : nothing;
  }
}
customElements.define("cs-ways-in", WaysIn);
