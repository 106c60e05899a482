// Renders a referral's state and steps, which are the same for the sender, the recipient and the patient.

import { html, nothing, type TemplateResult } from "lit";
import { formatTime } from "../parts/columns.ts";
import { tag, type Tone } from "../parts/tag.ts";
import type { Referral, Step } from "./model.ts";
import { t } from "./texts.ts";

const TONES: Record<string, Tone> = { waiting: "warning", sent: "info", accepted: "info", booked: "info", replied: "good", declined: "bad" };

/** An order has a result where a referral has a reply. */
const wording = ({ kind }: Referral, name: string): string => (kind === "order" && name === "replied" ? "result" : name);

export const stateText = (referral: Referral): string => t(`referral.state.${wording(referral, referral.state)}`);

export const stateTag = (referral: Referral): TemplateResult => tag(stateText(referral), TONES[referral.state]);

export const titleOf = ({ title, service, kind }: Referral): string => title || service || t(`referral.kind.${kind}`);

export function stepList(referral: Referral): TemplateResult {
  const line = ({ name, time_ms: timeMs, start, reason }: Step) => html`<li>
    <p>${t(`referral.step.${wording(referral, name)}`, { when: start && formatTime(start) })}</p>
    ${reason ? html`<p dir="auto">${t("referral.because", { reason })}</p>` : nothing}
    <p class="soft">${formatTime(timeMs)}</p></li>`;
  return html`<ol class="rows referral-steps">${referral.steps.map(line)}</ol>`;
}
