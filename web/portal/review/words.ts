// The texts of the review pages.

import { addTexts, has, t } from "../parts/language.js";
import de from "./texts/de.ts";
import en from "./texts/en.ts";

addTexts({ en, de });

/** Translates a kind or an action. One that an application has added keeps its own name. */
export const word = (group: "kind" | "did", name: string): string => (has(`queue.${group}.${name}`) ? t(`queue.${group}.${name}`) : name);
