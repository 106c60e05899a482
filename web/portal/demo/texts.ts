// The texts of the demo's roles page.

import de from "./texts/de.ts";
import en from "./texts/en.ts";

export default { en, de };
