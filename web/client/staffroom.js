// What staff leave at their institution for a while, beside its FHIR endpoint (gateway/server/staffroom): emergencies that wait
// for a second person, texts that somebody had no time to finish, and what one shift tells the next.
//
//   const room = new Staffroom(shift.fhir);
//   const kept = await room.keep("5b0c…", "Slept well.", null);
//   await room.finished("5b0c…", kept);

export class Staffroom {
  #fhir;
  #at;

  /** @param {import("./fhir.js").Fhir} fhir */
  constructor(fhir) {
    this.#fhir = fhir;
    this.#at = fhir.base.replace(/fhir$/, "staff");
  }

  /**
   * `patient` is what the first person calls the patient, where they know.
   * @param {import("./emergency.js").Draft} draft @param {string} [patient] @returns {Promise<{code: string, until_ms: number}>}
   */
  declare({ body, other_bodies }, patient = "") {
    return this.#fhir.post(`${this.#at}/declarations`, { body, other_bodies, patient: patient.slice(0, 200) });
  }

  /**
   * What waits under a code. `name` is what the institution calls the first person.
   * @param {string} code
   * @returns {Promise<import("./emergency.js").Draft & {name: string, patient: string, institution: string, until_ms: number, second: import("./emergency.js").Second | null}>}
   */
  waiting(code) {
    return this.#fhir.get(`${this.#at}/declarations/${encodeURIComponent(code)}`);
  }

  /** @param {string} code @param {import("./emergency.js").Second} second */
  sign(code, second) {
    return this.#fhir.post(`${this.#at}/declarations/${encodeURIComponent(code)}`, second);
  }

  /** What somebody did not finish: patients, by id. @returns {Promise<string[]>} */
  unfinished() {
    return this.#fhir.get(`${this.#at}/unfinished`);
  }

  /** @typedef {{id: string, version: number, text: string, kept_ms: number}} Kept */

  /** @param {string} about @returns {Promise<Kept | null>} */
  find(about) {
    return this.#fhir.get(`${this.#at}/unfinished/${about}`);
  }

  /** `last` is what was kept before, as this window knows it. @param {string} about @param {string} text @param {Kept | null} last @returns {Promise<Kept>} */
  keep(about, text, last) {
    return this.#fhir.post(`${this.#at}/unfinished/${about}`, { text, after: last?.version ?? 0 });
  }

  /** It is not needed any more, unless somebody wrote after `last`. @param {string} about @param {Kept | null} last */
  async finished(about, last) {
    await this.#fhir.ask("DELETE", `${this.#at}/unfinished/${about}?after=${last?.version ?? 0}`);
  }

  /**
   * Whom somebody had to do with in this shift, and for which purpose their chart is open, where that is not treatment.
   * @returns {Promise<{id: string, name: string, purpose: string}[]>}
   */
  patients() {
    return this.#fhir.get(`${this.#at}/patients`);
  }

  /** One more, whose chart they opened: they will hand them over. @param {{id: string, name: string}} patient @param {string} [purpose] */
  attend({ id, name }, purpose = "") {
    return this.#fhir.post(`${this.#at}/patients`, { id, name: name.slice(0, 200), purpose });
  }

  /**
   * @typedef {{patient: string, name: string, text: string}} Line
   * @typedef {{id: string, giver: string, taker: string, given_ms: number, confirmed_ms: number | null, lines: Line[]}} Handover
   */

  /** What somebody gave and was given, newest first. @returns {Promise<Handover[]>} */
  handovers() {
    return this.#fhir.get(`${this.#at}/handovers`);
  }

  /** @param {string} to @param {Line[]} lines @returns {Promise<Handover>} */
  handOver(to, lines) {
    return this.#fhir.post(`${this.#at}/handovers`, { to, lines });
  }

  /** @param {string} id @returns {Promise<Handover>} */
  confirm(id) {
    return this.#fhir.post(`${this.#at}/handovers/${id}/confirmed`, {});
  }

  /**
   * A mark of what somebody has open of a patient's chart: another where the records are others, empty where it is closed. Asking
   * opens nothing, and the patient's log has nothing of it.
   * @param {string} patient @param {string} purpose @returns {Promise<string>}
   */
  async standing(patient, purpose) {
    return (await this.chartStatus(patient, purpose)).mark;
  }

  /** Returns that mark, and what the clinician may read. The access log does not record it. @param {string} patient @param {string} purpose */
  chartStatus(patient, purpose) {
    return this.#fhir.get(`${this.#at}/charts/${patient}`, {}, { "Purpose-Of-Use": purpose });
  }

  /**
   * Opens a chart and returns its status. An automatic update requests only what the clinician may read.
   * @param {string} patient @param {string} purpose @param {boolean} automated
   * @param {string} [reason] Why the clinician opens the chart without a treatment relationship.
   * @param {{summary?: boolean, early?: boolean}} [options] With `summary`, a long chart opens only the summary's types. With
   *   `early`, the response does not wait until all records of other institutions have arrived.
   */
  openChart(patient, purpose, automated, reason = "", { summary = false, early = false } = {}) {
    const headers = { "Purpose-Of-Use": purpose, ...(early ? { Prefer: "wait=0" } : {}), ...(reason ? { "Access-Reason": encodeURIComponent(reason) } : {}) };
    return this.#fhir.post(`${this.#at}/charts/${patient}`, { automated, ...(summary ? { summary } : {}) }, headers);
  }

  /** Have an application do something in the institution's name (client/desks.py). @param {string} application @param {string} act @param {any} asked */
  act(application, act, asked) {
    return this.#fhir.post(`${this.#at}/desk/${application}/${act}`, asked);
  }

  /** Who else works here. @returns {Promise<{id: string, name: string}[]>} */
  people() {
    return this.#fhir.get(`${this.#at}/people`);
  }
}
