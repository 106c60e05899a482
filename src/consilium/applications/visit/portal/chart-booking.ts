// The panel in which staff book an appointment for the patient whose chart is open, or move one.

import { html, nothing } from "lit";
import type { ChartPage } from "consilium-web/portal/chart/extensions.ts";
import { Api, type Field, form, type FormValues, t } from "consilium-web/portal/parts/kit.ts";
import { calledText, nameOf } from "consilium-web/portal/parts/names.js";
import { Page } from "consilium-web/portal/parts/page.js";
import { type Choices, type Entry, kindOf, startOf } from "./entries.ts";
import { ownCountry } from "./regions.js";
import { zone } from "./times.js";

const HORIZON_DAYS = 42;
const REGION = /^[A-Z]{2}(-[A-Z0-9]{1,3})?$/;

interface Slot {
  offer: string;
  place: number;
  practitioner: string;
  begins_ms: number;
  fee: number;
}

/** One way to see one clinician. `service` is empty for a clinician who is not in the directory. */
interface Option {
  label: string;
  clinician: string;
  isInPerson: boolean;
  service: string;
  place: string;
  region: string;
}

class ChartBooking extends Page {
  static override properties = { chart: { attribute: false }, replaces: { attribute: false }, booked: { attribute: false } };
  declare chart: ChartPage;
  /** The appointment that is being moved, if any. */
  declare replaces: Entry | undefined;
  declare booked: (confirmation: string) => Promise<void>;
  #slots: Slot[] = [];
  #options: Option[] = [];
  #selected = "";
  #clinicZone = "";

  get #api(): Api {
    return new Api(this.chart.shift, "visit");
  }

  override async load(): Promise<void> {
    const [{ services, time_zone: clinicZone }, slots] = await Promise.all([this.#api.get<Choices>("choices"), this.#api.get<Slot[]>("slots", { days: HORIZON_DAYS })]);
    this.#clinicZone = clinicZone;
    // Only the patient can pay a slot's fee, with a voucher.
    this.#slots = slots.filter((slot) => !slot.fee).toSorted((a, b) => a.begins_ms - b.begins_ms);
    const clinicians = [...new Set(this.#slots.map((slot) => slot.practitioner))];
    this.#options = (await Promise.all(clinicians.map((clinician) => this.#optionsOf(clinician, services)))).flat();
    const { clinician = this.chart.shift.practitioner, is_in_person: isInPerson = true } = this.replaces ?? {};
    const index = this.#options.findIndex((option) => option.clinician === clinician && option.isInPerson === isInPerson);
    this.#selected = index < 0 ? "" : String(index);
  }

  async #optionsOf(clinician: string, services: Choices["services"]): Promise<Option[]> {
    const listed = services.filter((service) => service.clinician === clinician);
    const unlisted = { id: "", name: "", place: "", region: "", is_in_person: true, is_by_video: true };
    const offered = listed.length ? listed : [{ ...unlisted, clinician_name: calledText(await nameOf(this.chart.shift.session, clinician)) }];
    return offered.flatMap((service) => [true, false].filter((isInPerson) => (isInPerson ? service.is_in_person : service.is_by_video)).map((isInPerson) => ({
      label: [service.name, service.clinician_name, kindOf({ is_in_person: isInPerson }), isInPerson && service.place].filter(Boolean).join(", "),
      clinician, isInPerson, service: service.id, place: service.place, region: service.region,
    })));
  }

  override view(): unknown {
    if (!this.#options.length) return html`<p>${t("chartBooking.none")}</p>`;
    const option: Option | undefined = this.#selected ? this.#options[Number(this.#selected)] : undefined;
    const slots = this.#slots.filter((slot) => slot.practitioner === option?.clinician);
    const timeZone = option?.isInPerson ? this.#clinicZone : "";
    const regionField: Field = { name: "region", label: t("chartBooking.region"), hint: t("chartBooking.region.hint"), value: option?.region || ownCountry(),
      validate: (values) => (REGION.test(values.text("region").toUpperCase()) ? undefined : t("chartBooking.region.hint")) };
    return html`${this.replaces ? html`<p>${t("chartBooking.moves", { when: startOf(this.replaces) })}</p>` : nothing}${form({
      fields: [
        { type: "select", name: "service", label: t("appointments.service"), value: this.#selected,
          choices: this.#options.map(({ label }, index) => ({ value: String(index), label })) },
        { type: "select", name: "slot", label: t("appointments.time"), hint: t("booking.zone", { zone: zone(Date.now(), timeZone) }),
          choices: slots.map((slot) => ({ value: `${slot.offer} ${slot.place}`, label: startOf({ start_ms: slot.begins_ms, time_zone: timeZone }) })) },
        ...(option && !(option.isInPerson && option.region) ? [regionField] : []),
        { name: "reason", label: t("appointments.reason"), optional: true, maxLength: 1_500 },
      ],
      button: t("booking.book"),
      change: (values) => {
        this.#selected = values.text("service");
        this.requestUpdate();
      },
      submit: (values, key) => this.#book(values, key),
    })}`;
  }

  async #book(values: FormValues, key: string): Promise<void> {
    const option = this.#options[Number(values.text("service"))];
    const [offer, place] = values.text("slot").split(" ");
    const entry = await this.#api.post<Entry | undefined>("appointments", {
      patient: `Patient/${this.chart.patient}`, offer, place: Number(place), is_in_person: option.isInPerson, service: option.service,
      location: option.place.slice(0, 200), region: values.text("region").toUpperCase() || null, reason: values.text("reason"),
      replaces: this.replaces?.id ?? null, chart: true,
    }, key);
    await this.booked(entry ? t("chartBooking.done", { when: startOf(entry) }) : t("chartBooking.withheld"));
  }
}
customElements.define("cs-chart-booking", ChartBooking);
