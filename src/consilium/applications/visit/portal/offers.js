// The hours that clinics offer, as the ledger proves them, and whether somebody can have one where they are.

import { fetchDocument } from "consilium-web/client/documents.ts";
import { licenceEnd } from "consilium-web/client/licences.ts";
import { require } from "consilium-web/client/refused.js";
import { toHex } from "consilium-web/msgpack.js";
import { nodeAddress } from "consilium-web/portal/parts/node.js";
import { DAY_MS, MINUTE_MS } from "./times.js";

/** So many days ahead are shown at a time. */
export const DAYS_SHOWN = 14;
const REGION_BYTES = 6;
const ASCII = new TextEncoder();

/**
 * `offered` is the ledger's, `place` one of its places.
 * @typedef {{id: string, offered: any, place: number, fromMs: number, untilMs: number, visit: string | null}} Hour
 * @typedef {import("consilium-web/client/session.js").Session} Session
 */

/** The institutions that have a form of consent in force: without one nobody can book there. @param {Session} session @returns {Promise<string[]>} */
export async function clinics(session) {
  const { validators } = await session.rpc.call("node.status");
  const all = [...new Set(validators.map((one) => one.institution))];
  const forms = await Promise.all(all.map((id) => session.state("visit.forminforce", id)));
  return all.filter((_, i) => forms[i]);
}

/** Every place that a clinic offers on some days from a moment on, taken or not. @param {Session} session @param {string} clinic @param {number} fromMs @param {number} [days] @returns {Promise<Hour[]>} */
export async function hoursOf(session, clinic, fromMs, days = DAYS_SHOWN) {
  const first = Math.floor(fromMs / DAY_MS) - 1; // what began yesterday may last until today
  const lists = await Promise.all(Array.from({ length: days + 2 }, (_, i) => session.state("visit.expiringids", clinic, first + i)));
  const ids = lists.flatMap((one) => one?.entries ?? []).map((one) => one.id);
  const all = await Promise.all(ids.map(async (id) => ({ id, offered: await session.state("visit.offered", id) })));
  return all.filter((one) => one.offered).flatMap(placesOf)
    .filter((one) => one.untilMs > fromMs && one.fromMs < fromMs + days * DAY_MS).sort((a, b) => a.fromMs - b.fromMs);
}

/** @returns {Hour[]} */
function placesOf({ id, offered }) {
  const length = offered.minutes * MINUTE_MS;
  return offered.places.map((visit, place) =>
    ({ id, offered, place, visit, fromMs: offered.from_ms + place * length, untilMs: offered.from_ms + (place + 1) * length }));
}

/** Whether nobody has it yet. @param {Hour} hour @param {number} nowMs */
export const isOpen = ({ visit, offered, fromMs }, nowMs) => !visit && !offered.withdrawn && fromMs > nowMs;

/**
 * Those of them that somebody who will be in a region can book: free, to come, with a clinician who may see them there.
 * @param {Session} session @param {Hour[]} hours @param {string} region @param {number} nowMs
 */
export async function free(session, hours, region, nowMs) {
  const open = hours.filter((one) => isOpen(one, nowMs));
  const ends = new Map();
  for (const { offered: { practitioner, licence } } of open) {
    const who = `${practitioner} ${licence}`;
    if (!ends.has(who)) ends.set(who, ableUntil(session, practitioner, licence, region));
  }
  const until = new Map(await Promise.all([...ends].map(async ([who, end]) => /** @type {const} */ ([who, await end]))));
  return open.filter(({ offered, untilMs }) => untilMs <= until.get(`${offered.practitioner} ${offered.licence}`));
}

/** Until when licence and permit hold there. */
async function ableUntil(session, practitioner, licence, region) {
  const held = await licenceEnd(session, practitioner, licence);
  if (!region) return held; // The patient has not said yet where they will be.
  const parts = [...new Set([region, region.slice(0, 2)])].map((one) => toHex(ASCII.encode(one)).padEnd(2 * REGION_BYTES, "0"));
  const permits = await Promise.all(parts.map((one) => session.state("visit.permitted", practitioner, one)));
  return Math.min(held, Math.max(0, ...permits.map((one) => Number(one?.until_ms ?? 0))));
}

/** A price as people write it. @param {Session} session @param {{fee: number, currency: string | null}} offered @returns {Promise<{amount: number, code: string} | null>} */
export async function priceOf(session, { fee, currency }) {
  if (!currency) return null;
  const { code, digits } = await session.state("accounts.issued", currency);
  return { amount: fee / 10 ** digits, code };
}

/**
 * What patients of a clinic agree to by joining. A text that is not what the ledger names is refused.
 * @param {Session} session @param {string} clinic @returns {Promise<{document: string, text: string, address: string}>} `text` is empty for a PDF
 */
export async function formOf(session, clinic) {
  const form = await session.state("visit.forminforce", clinic);
  require(form, "visit.form_out_of_date", clinic);
  const { document } = form;
  const address = `${nodeAddress()}/documents/${document}`;
  const { about: { media_type: type }, bytes } = await fetchDocument(session, nodeAddress(), document);
  return { document, address, text: type.startsWith("text/") ? new TextDecoder().decode(bytes) : "" };
}
