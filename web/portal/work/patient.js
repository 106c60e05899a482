// Whose chart a page is about, as it stands above everything that is read, written and signed there.

import { html, nothing } from "lit";
import { recordedDay, t } from "../parts/language.js";
import { short } from "../parts/names.js";
import { originOf } from "../records/origin.ts";
import { personOf, remembered } from "./chart-source.js";

/** @typedef {import("./chart-source.js").Person} Person */
/** `purpose` is that for which the chart is open, where it is not treatment. @typedef {Person & {purpose: string}} Attended */

const NUMBERS_SHOWN = 2;

/**
 * What the hospital's lists and this shift know of somebody. Nobody is asked whether the chart may be read.
 * @param {import("../shift/shift.js").Shift} shift @param {import("../../client/staffroom.js").Staffroom} room @param {string} id
 * @returns {Promise<Attended>}
 */
export async function known(shift, room, id) {
  const attended = (await room.patients()).find((one) => one.id === id);
  const listed = remembered(shift, id) ?? { id, name: "", born: "", sex: "", numbers: [] };
  return { ...listed, name: listed.name || (attended?.name ?? ""), purpose: attended?.purpose ?? "" };
}

/**
 * The same, and what the chart says, where this person may read it.
 * @param {import("../shift/shift.js").Shift} shift @param {import("../../client/staffroom.js").Staffroom} room @param {string} id
 * @param {string} [asked] a purpose @returns {Promise<Attended>}
 */
export async function patientOf(shift, room, id, asked = "") {
  const listed = await known(shift, room, id);
  const purpose = asked || listed.purpose;
  try {
    // The clinician has not asked for the chart here, so the access log must not show a refusal.
    if (!(await room.openChart(id, purpose || "TREAT", true)).mark) return { ...listed, purpose };
    const resource = await shift.fhir.get(`Patient/${id}`, {}, purpose ? { "Purpose-Of-Use": purpose } : {});
    const found = personOf(resource);
    const numbers = listed.numbers.length || originOf(resource).author !== shift.institution ? listed.numbers : found.numbers;
    return { ...found, numbers, name: found.name || listed.name, born: found.born || listed.born, purpose };
  } catch (error) {
    if (error.code === "gateway.denied" || error.code === "gateway.reason_required") return { ...listed, purpose };
    throw error;
  }
}

/** @param {Person} person @param {unknown} [acts] what can be done with the chart */
export const banner = ({ id, name, born, sex, numbers }, acts = nothing) => html`<div class="person" role="region" aria-label=${t("person.whose")}>
  <h2>${name || t("person.nameless")}</h2>
  <p>${[born && t("person.born", { date: recordedDay(born) }), sex && t(`person.sex.${sex}`), ...numbers.slice(0, NUMBERS_SHOWN)].filter(Boolean)
    .map((one) => html`<span>${one}</span>`)}${numbers.length ? nothing : html`<span class="code">${short(id)}</span>`}</p>
  ${acts === nothing ? nothing : html`<div class="acts">${acts}</div>`}</div>`;

/** Whoever has two windows open tells them apart by their tabs. A shared browser keeps titles, so no name is in them. @param {{id: string, name: string}} person */
export function entitle({ id, name }) {
  const initials = name.split(/\s+/).filter(Boolean).map((word) => [...word][0]).join(" ");
  document.title = `${initials || short(id)} · Consilium`;
}
