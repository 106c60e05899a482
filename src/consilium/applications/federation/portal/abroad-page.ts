// A patient consents to treatment access by an institution of another network, and gets the id that its clinicians need.

import { html, nothing } from "lit";
import { grant } from "consilium-web/client/consents.js";
import { countryName } from "consilium-web/portal/parts/foreign-names.ts";
import { form, type FormValues } from "consilium-web/portal/parts/form.ts";
import { t } from "consilium-web/portal/parts/language.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { tidy } from "consilium-web/portal/parts/staff.js";

const DAY_MS = 86_400_000;
const DAYS = [1, 14, 90];
/** The digits of the chain id that name the network in a patient's id abroad (gateway/shared/charts/foreign.py). */
const NETWORK_DIGITS = 32;

interface Link {
  status: string;
  network: { name: string; country: string; institutions: { name: string }[] };
  /** The local ids of the institutions, in the same order. */
  institutions: string[];
}
interface Institution { id: string; name: string; network: string; country: string }

class AbroadPage extends Page {
  #institutions: Institution[] = [];
  #chosen: Institution | undefined;
  #granted: Institution | undefined;

  override async load(): Promise<void> {
    const { networks = [] } = await this.session.state("federation.links") as { networks: string[] } | null ?? {};
    const links = await Promise.all(networks.map((one) => this.session.state("federation.link", one) as Promise<Link>));
    this.#institutions = links.filter((one) => one.status === "active").flatMap(({ network, institutions }) =>
      network.institutions.map((one, place) => ({ id: institutions[place] ?? "", name: tidy(one.name), network: tidy(network.name), country: countryName(network.country) })));
  }

  override view(): unknown {
    const granted = this.#granted;
    return html`${granted ? html`<p class="inset" id="abroad-granted" role="status">${t("abroad.granted", { ...granted })}
        <a href="#/sharing">${t("abroad.revoke")}</a></p>` : nothing}
      <h2>${t("abroad.allow")}</h2>
      ${this.#institutions.length ? this.#form() : html`<p>${t("abroad.none")}</p>`}
      <h2>${t("abroad.id")}</h2>
      <p>${t("abroad.id.why")}</p>
      <p class="code abroad-id">${this.session.chainId.slice(0, NETWORK_DIGITS)}${this.patient}</p>`;
  }

  #form(): unknown {
    const chosen = this.#chosen;
    const change = (values: FormValues): void => {
      this.#chosen = this.#institutions.find((one) => one.id === values.text("institution"));
      this.requestUpdate();
    };
    return form({ button: t("abroad.save"), change, submit: (values) => this.#grant(values),
      extra: html`<p class="inset" aria-live="polite">${chosen ? t("abroad.leaves", { ...chosen }) : t("abroad.leaves.any")}</p>`,
      fields: [
        { name: "institution", type: "radios", label: t("abroad.who"), hint: t("abroad.who.hint"),
          choices: this.#institutions.map((one) => ({ value: one.id, label: `${one.name}, ${one.network} (${one.country})` })) },
        { name: "days", type: "radios", label: t("abroad.duration"), value: "14",
          choices: DAYS.map((days) => ({ value: String(days), label: t(`abroad.days.${days}`) })) },
      ] });
  }

  async #grant(values: FormValues): Promise<void> {
    const grantee = values.text("institution");
    await grant(this.session, { grantee, purposes: ["TREAT"], patient: this.patient, until: Date.now() + values.number("days") * DAY_MS });
    [this.#granted, this.#chosen] = [this.#institutions.find((one) => one.id === grantee), undefined];
    await this.reload("#abroad-granted");
  }
}
customElements.define("cs-abroad", AbroadPage);
