// The switcher between the user's own records and those of the people whom they represent or who share with them.
// The shell shows it above the patient pages. It renders nothing if there are no such people.

import { html, nothing } from "lit";
import { knownRelations, rolesFor } from "../family/relations.ts";
import { t } from "../family/texts.ts";
import { afterUrgentContent } from "../records/load-order.ts";
import { icon } from "./icons.ts";
import { short } from "./names.js";
import { Part } from "./part.js";
import { NAME_CHARS_MAX, choosePersonName, peopleChanges, personName } from "./people.ts";

/** The state of each lookup during a login. @type {WeakMap<object, Map<string, "running" | "done">>} */
const lookedUp = new WeakMap();

/** Returns what the user calls another patient. @param {import("../../client/session.js").Session} session @param {string} id */
export const calledHere = (session, id) => personName(session, id) || (isLoading(session, id) ? t("whose.loading") : t("whose.nameless", { id: short(id) }));

/** Returns whether the name is being looked up, or is about to be. @param {import("../../client/session.js").Session} session @param {string} id */
const isLoading = (session, id) =>
  lookedUp.get(session)?.get(id) !== "done" && knownRelations(session).some(({ patient, compartments }) => patient === id && compartments.length > 0);

/** Looks up missing names in the charts. If a lookup fails, opening the chart supplies the name. @param {import("../../client/session.js").Session} session */
function lookUpNames(session) {
  const states = lookedUp.get(session) ?? new Map();
  lookedUp.set(session, states);
  for (const relation of knownRelations(session)) {
    if (states.has(relation.patient) || !relation.compartments.length || personName(session, relation.patient)) continue;
    states.set(relation.patient, "running");
    afterUrgentContent().then(() => import("../family/chart-name.ts")).then(({ learnNameFromChart }) => learnNameFromChart(session, relation)).catch(() => {}).finally(() => {
      states.set(relation.patient, "done");
      peopleChanges.dispatchEvent(new Event("change"));
    });
  }
}

class Whose extends Part {
  static properties = { session: { attribute: false }, patient: { attribute: false }, isCompact: { attribute: false } };

  constructor() {
    super();
    /** @type {any} */
    this.session = null;
    this.patient = "";
    /** If true, the heading already names the person, and the list looks like a link. */
    this.isCompact = false;
  }

  connectedCallback() {
    super.connectedCallback();
    peopleChanges.addEventListener("change", this.#refresh);
    this.#refresh();
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    peopleChanges.removeEventListener("change", this.#refresh);
  }

  #refresh = () => {
    lookUpNames(this.session);
    this.requestUpdate();
  };

  render() {
    const { session, patient } = this;
    const isOther = patient !== session.identity;
    // The selected person stays in the list after the role has ended, until the user selects someone else.
    const others = [...new Set([...knownRelations(session).map((one) => one.patient), ...(isOther ? [patient] : [])])];
    if (!others.length) return nothing;
    const name = personName(session, patient);
    const [role] = rolesFor(session, patient);
    const naming = html`<label>${t("whose.called")}<input maxlength=${NAME_CHARS_MAX} autocomplete="off" .value=${name}
      @change=${(event) => choosePersonName(session, patient, event.target.value.trim())}></label>`;
    return html`<div class="whose ${isOther ? "other" : ""} ${this.isCompact ? "compact" : ""}"><label>${this.isCompact ? html`${t("whose.switch")}${icon("expand")}` : t("whose.label")}
      <select @change=${(event) => this.dispatchEvent(new CustomEvent("patient", { detail: event.target.value, bubbles: true }))}>
        <option value=${session.identity} .selected=${!isOther}>${t("whose.own")}</option>
        ${others.map((id) => html`<option value=${id} .selected=${id === patient}>${personName(session, id) || !isLoading(session, id) ? calledHere(session, id) : t("shell.loading")}</option>`)}
      </select></label>
      ${role ? html`<p role="status">${t(`family.acting.${role}`, { name: calledHere(session, patient) })}</p>` : nothing}
      ${isOther && !name && !isLoading(session, patient) ? naming : nothing}
      ${isOther && name ? html`<details><summary>${t("whose.rename")}</summary>${naming}</details>` : nothing}</div>`;
  }
}
customElements.define("cs-whose", Whose);
