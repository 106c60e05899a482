// The page for everybody: no login. Who keeps their code earns with it.

import de from "./texts/de.js";
import en from "./texts/en.js";

export const texts = { en, de };

/** @type {import("consilium-web/portal/areas.js").Listed[]} */
export const pages = [{ name: "earnings", element: "cs-earnings", load: () => import("./earnings.js") }];
