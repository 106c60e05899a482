// Who is meant by an id. People read names; the id shows on request, in digits that tell it from the others here.
//
//   html`<cs-name .session=${this.session} .id=${line.reader}></cs-name>`
//   const { name, at, voucher } = await nameOf(session, id);
//
// Staff have no names on the chain: the ledger proves for whom they work, and that institution says what they are called (staff.js).
// A guest is called what the patient called them (guests.js).

import { html, nothing } from "lit";
import { guestName } from "./guests.js";
import { t } from "./language.js";
import { Part } from "./part.js";
import { personName } from "./people.ts";
import { staffName } from "./staff.js";

const DIGITS_MIN = 8;
/** So long an institution has to say what somebody is called, where the name stands in a text that is made once. */
const WAIT_MS = 2_000;
/** Before the id is shown, to be replaced when the name comes; and until nobody waits for it any more. */
const FIRST_MS = 300;
const LATE_MS = 30_000;

/**
 * An empty name where nobody here knows one; who says so; for staff, their institution's name; the id's digits; whether it is
 * somebody with a link.
 * @typedef {{name: string, voucher: string, at: string, short: string, isGuest?: boolean}} Named
 */

/** By network session: everybody whom the node knows by name. @type {WeakMap<object, Promise<Map<string, {name: string, voucher: string}>>>} */
const known = new WeakMap();

async function asked(session) {
  const { validators, name: voucher } = await session.rpc.call("node.status");
  const own = [session.identity, { name: t("names.you"), voucher: "" }];
  return new Map([...validators.map((one) => [one.institution, { name: one.name ?? "", voucher }]), own]);
}

/**
 * By network session: what the ledger has of somebody, by their id; null where it knows nobody.
 * @type {WeakMap<object, Map<string, Promise<{kind: string, sponsor: string | null} | null>>>}
 */
const identities = new WeakMap();

function identityAt(session, id) {
  if (!identities.has(session)) identities.set(session, new Map());
  const found = identities.get(session);
  if (!found.has(id)) found.set(id, session.state("identity", id).catch(() => null));
  return found.get(id);
}

/** @param {import("../../client/session.js").Session} session @param {string} id @param {number} [waitMs] @returns {Promise<Named>} */
export async function nameOf(session, id, waitMs = WAIT_MS) {
  if (!known.has(session)) {
    const asking = asked(session);
    asking.catch(() => known.delete(session)); // the next one asks again
    known.set(session, asking);
  }
  const all = await known.get(session);
  const digits = short(id, all.keys());
  if (all.get(id)?.name) return { at: "", ...all.get(id), short: digits };
  const one = await identityAt(session, id);
  if (one?.kind === "guest") {
    const isForeign = one.sponsor && (await identityAt(session, one.sponsor))?.kind === "guest";
    const abroad = isForeign && await (await import("./foreign-names.ts")).foreignName(session, id, one.sponsor);
    if (abroad) return { ...abroad, voucher: "", short: digits };
    const name = one.sponsor === session.identity ? await guestName(session, id) : "";
    return { name, voucher: "", at: "", short: digits, isGuest: true };
  }
  const ownName = async (member) => (await import("./member-names.ts")).ownName(session, member, Math.max(waitMs, WAIT_MS));
  if (one?.kind === "institution" && !all.has(id)) return { name: personName(session, id) || await ownName(id), voucher: "", at: "", short: digits };
  if (one?.kind !== "practitioner") return { name: personName(session, id), voucher: "", at: "", short: digits };
  const employer = all.get(one.sponsor) ?? { name: await ownName(one.sponsor), voucher: "" };
  const [name, at] = [await staffName(session, one.sponsor, id, waitMs), employer?.name ?? ""];
  return { name, voucher: name ? at || short(one.sponsor) : employer?.voucher ?? "", at, short: digits };
}

/**
 * An id as people compare it, "59e3 a48e": as long as it takes to tell it from the others.
 * @param {string} id @param {Iterable<string>} [others]
 */
export function short(id, others = []) {
  const alike = [...others].filter((one) => one !== id);
  let digits = DIGITS_MIN;
  while (digits < id.length && alike.some((one) => one.startsWith(id.slice(0, digits)))) digits += 4;
  return id.slice(0, digits).replace(/(.{4})(?=.)/g, "$1 ");
}

/** What somebody is called, as text: where elements cannot stand. @param {Named} named */
export const calledText = ({ name, at, short: id, isGuest }) =>
  name ? (at ? t("names.staff", { name, institution: at }) : name)
    : at ? t("names.at", { institution: at, id }) : t(isGuest ? "names.guest" : "names.unknown", { id });

class Name extends Part {
  static properties = { session: { attribute: false }, id: { attribute: false }, named: { state: true }, open: { state: true } };

  constructor() {
    super();
    /** @type {any} */
    this.session = null;
    this.id = "";
    /** @type {Named | null} */
    this.named = null;
    this.open = false;
  }

  willUpdate(changed) {
    if (!changed.has("id") && !changed.has("session")) return;
    const id = this.id;
    this.#find(id, FIRST_MS).then((named) => named.at && !named.name && this.#find(id, LATE_MS));
  }

  async #find(id, waitMs) {
    const named = await nameOf(this.session, id, waitMs).catch(() => ({ name: "", voucher: "", at: "", short: short(id) }));
    if (id === this.id) this.named = named;
    return named;
  }

  render() {
    if (!this.named) return nothing;
    const { short: digits, voucher } = this.named;
    const source = voucher ? t("names.voucher", { voucher }) : "";
    const behind = html` <span class="soft"><span class="code">${digits}</span>${source}</span>`;
    // A long name breaks within its sentence, which a <button> never does.
    return html`<span class="name" role="button" tabindex="0" aria-expanded=${this.open} title=${t("names.more")}
        @click=${() => (this.open = !this.open)} @keydown=${(event) => this.#press(event)}>${calledText(this.named)}</span>${this.open ? behind : nothing}`;
  }

  #press(event) {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    this.open = !this.open;
  }
}
customElements.define("cs-name", Name);
