// Registers the texts of the reviewer's and the operator's pages.

import { addTexts } from "../parts/language.js";
import de from "./texts/staff-de.ts";
import en from "./texts/staff-en.ts";

addTexts({ en, de });

export { t } from "../parts/language.js";
