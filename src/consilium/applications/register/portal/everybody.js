// The page for everybody: no login.

import de from "./texts/de.js";
import en from "./texts/en.js";

export const texts = { en, de };

/** @type {import("consilium-web/portal/areas.js").Listed[]} */
export const pages = [{ name: "trials", element: "cs-trials", load: () => import("./trials.js") }];
