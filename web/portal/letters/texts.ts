// Registers this folder's texts.

import { addTexts } from "../parts/language.js";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

addTexts({ en, de });

export { t } from "../parts/language.js";
