// The search for disclosures.

import { html } from "lit";
import { t } from "../parts/kit.ts";
import { AuditPage } from "./audit-page.ts";

class DisclosuresPage extends AuditPage {
  override load(): Promise<void> {
    return this.search();
  }

  override view(): unknown {
    const { accesses, total } = this.results;
    return html`${this.searchForm(true)}${this.gaps(accesses.length, total)}<h2>${t("audit.accesses")}</h2>${this.accessList("disclosures", accesses)}
      <p class="inset-text">${t("audit.scope")}</p>`;
  }
}
customElements.define("cs-disclosures", DisclosuresPage);
