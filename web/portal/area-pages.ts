// Collects the pages of the portal's areas and of the applications. An area must not import this module.

import applications from "consilium:applications";
import { Refused } from "../client/refused.js";
import type { Session } from "../client/session.js";
import { type Area, type Areas, type Listed, running, type Who } from "./areas.js";
import { addTexts } from "./parts/language.js";
import type { Shift } from "./shift/shift.js";

const OWN: Areas = {
  patient: () => import("./patient/index.ts"),
  staff: () => import("./work/index.js"),
  everybody: () => import("./oversight/index.js"),
};

/** An emergency is signed on a phone, without a login. */
const EMERGENCY: Areas = { everybody: () => import("./emergency/index.js") };

/** Returns an audience's pages, and adds their texts. Without a session, it includes applications that the network does not run. */
export async function pagesFor(who: Who, session: Session | null = null, shift?: Shift): Promise<Listed[]> {
  const providers = applications.flatMap(({ name, areas }) => (areas[who] ? [{ name, area: areas[who] }] : []));
  const runningNames = session && providers.length > 0 ? await running(session) : null;
  const portalPages = [OWN, EMERGENCY].flatMap((areas) => (areas[who] ? [pagesOf(areas[who], session, shift)] : []));
  const applicationPages = providers.filter(({ name }) => !runningNames || runningNames.has(name)).map(async ({ name, area }) => {
    try {
      const pages = await pagesOf(area, session, shift);
      return pages.map((page) => ({ ...(who === "patient" && { group: "services" }), application: name, ...page }));
    } catch (error) {
      if (error instanceof Refused) throw error;
      console.error(`the pages of the application ${name}:`, error); // A broken application must not hide the others.
      return [];
    }
  });
  // An application's page replaces the portal's page of the same name, and keeps its position.
  const pages = [...new Map((await Promise.all([...portalPages, ...applicationPages])).flat().map((page) => [page.name, page])).values()];
  return who === "patient" ? (await import("./patient/index.ts")).arrange(pages) : pages;
}

async function pagesOf(area: () => Promise<Area>, session: Session | null, shift?: Shift): Promise<Listed[]> {
  const { pages, texts } = await area();
  if (texts) addTexts(texts);
  const areFor = await Promise.all(pages.map(async ({ isFor }) => !isFor || !session || isFor(session, shift)));
  return pages.filter((_, index) => areFor[index]);
}
