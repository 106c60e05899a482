// The form that checks in a patient who has come without an appointment.

import { Api, type Field, form, type FormValues, t } from "consilium-web/portal/parts/kit.ts";
import { Page } from "consilium-web/portal/parts/page.js";
import type { Shift } from "consilium-web/portal/shift/shift.js";
import { postCheckIn } from "./check-in.ts";
import type { Choices, Entry, Service } from "./entries.ts";

class WalkIn extends Page {
  static override properties = { shift: { attribute: false }, account: { attribute: false }, checkedIn: { attribute: false } };
  declare shift: Shift;
  /** The patient whose chart is open. Without one, the form searches for the patient. */
  declare account: string | undefined;
  declare checkedIn: (entry: Entry | undefined) => Promise<void>;
  #services: Service[] = [];

  override async load(): Promise<void> {
    const { services } = await new Api(this.shift, "visit").get<Choices>("choices");
    this.#services = services.filter((service) => service.is_in_person);
  }

  override view(): unknown {
    const choices = this.#services.map(({ name, clinician_name: clinician, place }, index) => ({ value: String(index), label: [name, clinician, place].filter(Boolean).join(", ") }));
    const ownIndex = this.#services.findIndex((service) => service.clinician === this.shift.practitioner);
    const patientField: Field = { type: "patient", name: "patient", label: t("appointments.link.patient"), shift: this.shift };
    const serviceField: Field = { type: "select", name: "service", label: t("appointments.service"), optional: true, choices, value: choices[ownIndex]?.value };
    return form({
      fields: [
        ...(this.account ? [] : [patientField]), ...(choices.length ? [serviceField] : []),
        { name: "reason", label: t("appointments.reason"), optional: true, maxLength: 1_500 },
        { type: "checkbox", name: "selfPaid", label: t("booking.selfPaid"), optional: true },
      ],
      button: t("appointments.checkIn"),
      submit: (values, key) => this.#checkIn(values, key),
    });
  }

  async #checkIn(values: FormValues, key: string): Promise<void> {
    const service = values.text("service") ? this.#services[Number(values.text("service"))] : undefined;
    await this.checkedIn(await postCheckIn(new Api(this.shift, "visit"), "walk-ins", {
      patient: `Patient/${this.account ?? values.text("patient")}`, clinician: service?.clinician, service: service?.id,
      location: service?.place.slice(0, 200), reason: values.text("reason"), is_self_paid: values.checked("selfPaid"),
    }, key));
  }
}
customElements.define("cs-walk-in", WalkIn);
