// The console's *Sharing*: how many of the institution's patients were found at other providers (gateway/workflows/oversight/sharing.py).

import { html } from "lit";
import { keyFigures, number, WorkPage } from "../parts/kit.ts";
import { locale } from "../parts/language.js";
import { t } from "./staff-texts.ts";

type Counts = Record<string, number | undefined>;

interface Shares {
  default: "opt-in" | "opt-out" | null;
  admission_days: number;
  registered: Counts;
  admitted: Counts;
}

const OUTCOMES = ["linked", "doubtful", "refused", "searched", "indexed", "waiting"];

const totalOf = (counts: Counts): number => OUTCOMES.reduce((sum, outcome) => sum + (counts[outcome] ?? 0), 0);

/** Returns a text such as "12% (340)". */
function shareText(counts: Counts, outcome: string): string {
  const [count, total] = [counts[outcome] ?? 0, totalOf(counts)];
  return total ? `${(count / total).toLocaleString(locale(), { style: "percent", maximumFractionDigits: 1 })} (${number(count)})` : "–";
}

class SharesPage extends WorkPage {
  protected readonly application = "console";
  #shares!: Shares;

  override async load(): Promise<void> {
    this.#shares = await this.api.get<Shares>("sharing");
  }

  override view(): unknown {
    const { default: networkDefault, admission_days: days, registered, admitted } = this.#shares;
    if (!networkDefault) return html`<p>${t("shares.notChosen")}</p>`;
    return html`<p>${t(`shares.${networkDefault}`)}</p>
      <h2>${t("shares.admissions", { count: days })}</h2>
      ${keyFigures([{ label: t("shares.admitted"), value: number(totalOf(admitted)) }, { label: t("shares.found"), value: shareText(admitted, "linked") }])}
      <h2>${t("shares.patients")}</h2>
      ${keyFigures([
        { label: t("shares.registered"), value: number(totalOf(registered)) },
        ...OUTCOMES.map((outcome) => ({ label: t(`shares.${outcome}`), value: shareText(registered, outcome) })),
      ])}
      <p class="soft">${t("shares.index")} <span class="code">consilium sharing index</span></p>`;
  }
}
customElements.define("cs-shares", SharesPage);
