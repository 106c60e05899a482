// The texts of the shared components of work pages.

import { addTexts } from "./language.js";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

export { t } from "./language.js";

addTexts({ en, de });
