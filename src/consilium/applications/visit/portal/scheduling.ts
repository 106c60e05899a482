// The hook `scheduling` (web/portal/parts/hooks.ts): free slots and their booking form, for other applications' pages.

import { html } from "lit";
import type { Session } from "consilium-web/client/session.js";
import type { BookingRequest, FreeSlot, Region } from "consilium-web/portal/parts/hooks.ts";
import "./booking.js";
import { formOf, free, hoursOf, priceOf } from "./offers.js";
import { regionOf } from "./regions.js";

export async function freeSlots(session: Session, institution: string, days: number, regions: Region[]): Promise<FreeSlot[][]> {
  if (!(await session.state("visit.forminforce", institution))) return regions.map(() => []);
  const nowMs = Date.now();
  // The consent form and the prices are loaded now, so that choosing a slot causes no request.
  const [hours, form] = await Promise.all([hoursOf(session, institution, nowMs, days), formOf(session, institution)]);
  const offers = new Map(hours.map(({ id, offered }) => [id, offered]));
  const prices = new Map(await Promise.all([...offers].map(async ([id, offered]) => [id, await priceOf(session, offered)] as const)));
  return Promise.all(regions.map(async (region) =>
    (await free(session, hours, regionOf(region.country, region.province), nowMs)).map((hour) => {
      const price = prices.get(hour.id) ?? null;
      const bookingForm = ({ home, patient, ...request }: BookingRequest): unknown =>
        html`<cs-booking .session=${session} .home=${home} .patient=${patient} .preset=${{ hour, price, form, ...region, ...request }}></cs-booking>`;
      return { id: `${hour.id}-${hour.place}`, practitioner: hour.offered.practitioner, startMs: hour.fromMs, fee: price, bookingForm };
    })));
}
