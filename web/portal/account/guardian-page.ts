// What `#/guardian/CODE` opens: the patient signs the appointment of a guardian that reception has prepared.

import { html } from "lit";
import { type Channel, hostKeyOf, joinPairing } from "../../client/pairing.ts";
import { partyOf } from "../../client/identities.ts";
import { require } from "../../client/refused.js";
import { actionButton } from "../parts/action-button.ts";
import { successCallout } from "../parts/callout.ts";
import { Page } from "../parts/page.js";
import { name } from "../parts/sentence.js";
import { summaryList } from "../parts/summary.ts";
import { spokenNumber } from "./host.ts";
import type { GuardianOffer } from "./offers.ts";
import { quarterDay } from "./quarter-day.ts";
import { t } from "./texts.ts";

class GuardianPage extends Page {
  static override properties = { offer: { state: true }, outcome: { state: true } };
  declare offer: GuardianOffer | undefined;
  declare outcome: "appointed" | "declined" | undefined;
  readonly #abort = new AbortController();
  #channel: Channel | undefined;
  #institution = "";

  override disconnectedCallback(): void {
    super.disconnectedCallback();
    this.#abort.abort();
  }

  override async load(): Promise<void> {
    const [{ session }, [code = ""]] = [this, this.path];
    const key = await session.state("key", hostKeyOf(code));
    const host = key && (await partyOf(session, key.identity));
    // The offer names the guardian, so it must come from a member of staff.
    require(host?.kind === "practitioner", "portal.pairing_invalid");
    this.#institution = host.sponsor;
    this.#channel = await joinPairing(session, code, this.#abort.signal);
    this.#receive(this.#channel).catch((error) => (this.refusal = this.#abort.signal.aborted ? null : error));
  }

  async #receive(channel: Channel): Promise<void> {
    const offer = await channel.receive<GuardianOffer>();
    require(offer.kind === "guardian" && offer.account === this.session.identity, "portal.pairing_other_patient");
    this.offer = offer;
  }

  async #decide({ account: patient, guardian, untilMs }: GuardianOffer, isAppointed: boolean): Promise<void> {
    if (isAppointed) {
      const changes = (await this.session.state("account", patient))?.changes ?? 0;
      await this.session.act("representation.appoint", { patient, representative: guardian, capacity: "guardian", not_after: untilMs, changes });
    }
    this.outcome = isAppointed ? "appointed" : "declined";
    await this.#channel?.send({ isAppointed }).catch(() => {}); // Reception also sees the appointment on the ledger.
  }

  override view(): unknown {
    const { offer, outcome } = this;
    if (!offer) return html`<h2>${t("scanned.number")}</h2>${spokenNumber(this.#channel?.number ?? "", 3)}<p>${t("guardian.number.why")}</p>`;
    if (outcome) return successCallout(t(`guardian.${outcome}`, { name: offer.guardianName }));
    return html`${summaryList([[t("guardian.who"), offer.guardianName], [t("guardian.until"), quarterDay(offer.untilMs)], [t("guardian.preparedBy"), name(this.session, this.#institution)]])}
      <p>${t("guardian.powers")}</p>
      <div class="buttons">
        ${actionButton({ label: t("guardian.appoint"), style: "primary", run: () => this.#decide(offer, true) })}
        ${actionButton({ label: t("guardian.decline"), run: () => this.#decide(offer, false) })}
      </div>`;
  }
}
customElements.define("cs-appoint-guardian", GuardianPage);
