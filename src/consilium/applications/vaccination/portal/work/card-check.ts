// Verifies a presented SMART Health Card. The gateway checks it against the operator's trust list and stores nothing.

import { html, nothing } from "lit";
import { form, formatDate, InputError, scanField, summaryList, t, tag, WorkPage } from "consilium-web/portal/parts/kit.ts";

interface CardDose {
  against: string[];
  code: string;
  date: string;
  lot: string;
  status: string;
  subpotent: boolean;
  performer: string;
}

interface Verdict {
  status: string;
  iss?: string;
  issuer?: string;
  patient?: { name: string; born: string } | null;
  doses?: CardDose[];
}

const FILE_BYTES_MAX = 1_000_000;
const day = (text: string): string => (/^\d{4}-\d\d-\d\d/.test(text) ? formatDate(text.slice(0, 10)) : text);

class CardCheckPage extends WorkPage {
  protected readonly application = "vaccination";
  #verdicts: Verdict[] = [];
  /** The scanned parts of a card that has several QR codes, by their prefix. */
  readonly #chunks = new Map<string, string>();

  override view(): unknown {
    return html`${scanField({ label: t("cardcheck.scan"), hint: t("cardcheck.scanHint"), button: t("cardcheck.verify"), scan: (code) => this.#scan(code) })}
      ${this.#verdicts.map((verdict) => this.#verdict(verdict))}
      ${form({ button: t("cardcheck.verifyFile"), fields: [{ name: "file", type: "file", label: t("cardcheck.file"), maxBytes: FILE_BYTES_MAX }],
        submit: (values) => this.#verify(values.file("file") as File) })}`;
  }

  async #scan(scanned: string): Promise<string> {
    const code = scanned.replace(/^\]Q\d/, ""); // A scanner that is set up for GS1 codes sends this symbology identifier.
    const [prefix, , count] = /^shc:\/(\d+)\/(\d+)\//i.exec(code) ?? [];
    if (!prefix) return this.#verify(new Blob([code], { type: "text/plain" }));
    const isOtherCard = [...this.#chunks].some(([known, text]) => !known.endsWith(`/${count}/`) || (known === prefix && text !== code));
    if (isOtherCard) this.#chunks.clear();
    this.#chunks.set(prefix, code);
    if (this.#chunks.size >= Number(count)) return this.#verify(new Blob([[...this.#chunks.values()].join("\n")], { type: "text/plain" }));
    this.#show([]);
    return t("cardcheck.more", { scanned: this.#chunks.size, total: count });
  }

  async #verify(body: Blob): Promise<string> {
    this.#chunks.clear();
    this.#show([]); // If this check fails, the previous person's result must not stay on the screen.
    const response = await this.api.request("POST", "verifications", { body });
    const { cards } = (await response.json()) as { cards?: Verdict[] };
    if (!cards) throw new InputError(t("cardcheck.link"));
    this.#show(cards);
    return cards.map((card) => t(`cardcheck.${card.status}`)).join(" ");
  }

  #show(verdicts: Verdict[]): void {
    this.#verdicts = verdicts;
    this.requestUpdate();
  }

  #verdict({ status, iss, issuer, patient, doses = [] }: Verdict): unknown {
    const isValid = status === "valid";
    return html`<section><h2>${tag(t(isValid ? "cardcheck.isValid" : "cardcheck.isNotValid"), isValid ? "good" : "bad")} ${patient?.name}</h2>
      <p>${t(`cardcheck.${status}`)} ${isValid ? t("cardcheck.identity") : nothing}</p>
      ${isValid && !doses.length ? html`<p><strong>${t("cardcheck.noDoses")}</strong></p>` : nothing}
      ${summaryList([
        [t("doses.born"), day(patient?.born ?? "")],
        [t("cardcheck.issuer"), issuer ? `${issuer} (${iss})` : iss],
        ...doses.map((dose): [string, unknown] => [dose.against.join(", ") || dose.code, this.#dose(dose)]),
      ])}</section>`;
  }

  #dose(dose: CardDose): unknown {
    const counts = dose.status === "completed" && !dose.subpotent;
    return html`${[day(dose.date), dose.lot && `${t("doses.lot")} ${dose.lot}`, dose.performer].filter(Boolean).join(", ")}
      ${counts ? nothing : tag(t("cardcheck.notGiven"), "bad")}`;
  }
}
customElements.define("cs-card-check", CardCheckPage);
