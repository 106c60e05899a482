// One participant: their status, the form for their next task, their visits and their audit trail.

import { html, nothing } from "lit";
import { keyed } from "lit/directives/keyed.js";
import { type Field, form, formatDate, InputError, summaryList, t, tag, type Tone, worklist } from "consilium-web/portal/parts/kit.ts";
import { consentTag, type Detail, type Entry, nameOf, titleOf, type Visit } from "./rows.ts";

interface Actions {
  may: (permission: string) => boolean;
  /** Sends an action for this participant, and then reloads the page with a confirmation. */
  post: (action: string, body: object, key: string) => Promise<void>;
}

const VALUE_CHARS_MAX = 2000;
const VISIT_TONES: Record<Visit["status"], Tone> = { planned: "neutral", due: "warning", overdue: "bad", complete: "good" };

const section = (title: string, content: unknown): unknown => html`<section><h3>${title}</h3>${content}</section>`;
const folded = (title: string, content: unknown): unknown => html`<details><summary>${title}</summary>${content}</details>`;

export function participantView(detail: Detail, actions: Actions): unknown {
  const { trial, participant } = detail;
  return html`<h2>${nameOf(participant)}</h2>
    ${summaryList([
      [t("participants.trial"), titleOf(trial)],
      [t("participants.status"), t(`participants.status.${participant.status}`)],
      [t(`participants.since.${participant.status}`), formatDate(participant.since)],
      [t("participants.consent"), html`${consentTag(participant)} ${t("participants.formVersion", { form: participant.form })}`],
      [t("participants.consentBy"), participant.consent_by && formatDate(participant.consent_by)],
      [t("participants.arm"), participant.status === "randomised" ? t("participants.armHidden") : ""],
    ])}
    ${keyed(`${participant.task?.kind} ${participant.task?.visit}`, nextTask(detail, actions))}
    ${detail.visits.length ? section(t("participants.visits"), visits(detail.visits)) : nothing}
    ${section(t("participants.trail"), auditTrail(detail.entries))}
    ${trial.status === "locked" ? nothing : otherActions(detail, actions)}`;
}

function nextTask(detail: Detail, actions: Actions): unknown {
  const { task } = detail.participant;
  if (!task || !actions.may(task.kind === "visit" ? "trials.enter" : "trials.manage")) return nothing;
  const forms = { consent: consentForm, enrol: enrolmentForm, randomise: randomisationForm, visit: visitForm };
  return section(t(`participants.task.${task.kind}`, { visit: task.visit }), forms[task.kind](detail, actions));
}

function otherActions(detail: Detail, actions: Actions): unknown {
  const { status, consent, task } = detail.participant;
  const mayEnter = actions.may("trials.enter");
  const mayManage = actions.may("trials.manage") && status !== "withdrawn";
  const isTakingPart = ["enrolled", "randomised"].includes(status) && !["lapsed", "of_age"].includes(consent);
  // A visit may take place while an earlier task, such as a re-consent before its deadline, is still open.
  const open = detail.visits.filter((visit) => ["due", "overdue"].includes(visit.status) && visit.name !== task?.visit);
  return html`${mayEnter && isTakingPart ? html`
      ${open.map((visit) => folded(t("participants.task.visit", { visit: visit.name }), visitForm(detail, actions, visit)))}
      ${folded(t("participants.otherValue"), valueForm(actions))}` : nothing}
    ${mayEnter && detail.entries.length ? folded(t("participants.correct"), correctionForm(detail, actions)) : nothing}
    ${mayManage && task?.kind !== "consent" ? folded(t("participants.renew"), consentForm(detail, actions)) : nothing}
    ${mayManage ? folded(t("participants.withdraw"), withdrawalForm(detail, actions)) : nothing}`;
}

function consentForm({ trial, participant }: Detail, { post }: Actions): unknown {
  const isOfAge = participant.consent === "of_age";
  const code: Field[] = [
    { name: "code", type: "scan", label: t("participants.code"), hint: t("participants.scanCode"), optional: true },
    { name: "lost", type: "checkbox", label: t("participants.lost"), optional: true },
  ];
  return form({
    button: t("participants.recordConsent"),
    fields: [...(isOfAge ? [] : code), { name: "signed", type: "checkbox", label: t("participants.signed", { form: trial.form ?? "" }) }],
    submit: async (values, key) => {
      const body = { form: trial.form, code: values.text("code"), new_code: isOfAge || values.checked("lost") };
      if (Boolean(body.code) === body.new_code) throw new InputError(t("participants.codeOrLost"), "code");
      await post("consent", body, key);
    },
  });
}

function enrolmentForm({ trial }: Detail, { post }: Actions): unknown {
  return form({
    button: t("participants.enrol"),
    fields: [
      { name: "identifier", label: t("participants.identifier"), hint: t("participants.identifierHint"), optional: !trial.needs_identifier },
      { name: "eligible", type: "checkbox", label: t("participants.eligible") },
    ],
    submit: (values, key) => post("enrolment", { identifier: values.text("identifier") }, key),
  });
}

function randomisationForm({ trial }: Detail, { post }: Actions): unknown {
  const choices = trial.strata.map((label, index) => ({ value: String(index), label }));
  return html`<p>${t("participants.randomiseHint")}</p>${form({
    button: t("participants.randomise"),
    fields: choices.length > 1 ? [{ name: "stratum", type: choices.length > 6 ? "select" : "radios", label: t("participants.stratum"), choices }] : [],
    submit: (values, key) => post("randomisation", { stratum: Number(values.text("stratum")) }, key),
  })}`;
}

function visitForm(detail: Detail, { post }: Actions, visit = detail.visits.find((one) => one.name === detail.participant.task?.visit)): unknown {
  const fields = (visit?.missing ?? []).map((item) => ({ name: `${visit?.name}/${item}`, label: item, optional: true, maxLength: VALUE_CHARS_MAX }));
  return form({
    button: t("participants.save"),
    fields,
    submit: async (values, key) => {
      const filled = fields.filter(({ name }) => values.text(name)).map(({ name }) => [name, values.text(name)]);
      if (!filled.length) throw new InputError(t("participants.noValues"), fields[0]?.name);
      await post("entries", { values: Object.fromEntries(filled) }, key);
    },
  });
}

function valueForm({ post }: Actions): unknown {
  return form({
    button: t("participants.saveValue"),
    fields: [
      { name: "item", label: t("participants.item"), hint: t("participants.itemHint"), maxLength: VALUE_CHARS_MAX },
      { name: "value", label: t("participants.value"), maxLength: VALUE_CHARS_MAX },
    ],
    submit: (values, key) => post("entries", { values: { [values.text("item")]: values.text("value") } }, key),
  });
}

function correctionForm({ entries }: Detail, { post }: Actions): unknown {
  const choices = entries.filter((entry) => entry.is_current).map((entry) => ({ value: String(entry.number), label: `${entry.item}: ${entry.value}` }));
  return form({
    button: t("participants.saveCorrection"),
    fields: [
      { name: "entry", type: "select", label: t("participants.wrongValue"), choices },
      { name: "value", label: t("participants.newValue"), maxLength: VALUE_CHARS_MAX },
      { name: "reason", label: t("participants.reason"), maxLength: VALUE_CHARS_MAX },
    ],
    submit: (values, key) => post("corrections", { entry: Number(values.text("entry")), value: values.text("value"), reason: values.text("reason") }, key),
  });
}

function withdrawalForm({ participant }: Detail, { post }: Actions): unknown {
  return form({
    button: t("participants.withdrawNow"), isDestructive: true,
    fields: [{ name: "sure", type: "checkbox", label: t("participants.withdrawSure", { name: nameOf(participant) }) }],
    submit: (_, key) => post("withdrawal", {}, key),
  });
}

function visits(rows: Visit[]): unknown {
  const status = (row: Visit): string => t(`participants.visit.${row.status}`);
  return worklist<Visit>({
    name: "visits", caption: t("participants.visits"), empty: "", rows, key: (row) => row.name,
    columns: [
      { label: t("participants.visit"), value: (row) => row.name },
      { label: t("participants.planned"), type: "date", value: (row) => row.planned },
      { label: t("participants.due"), type: "date", value: (row) => row.last_day },
      { label: t("participants.status"), value: status, render: (row) => tag(status(row), VISIT_TONES[row.status]) },
      { label: t("participants.missing"), value: (row) => row.missing.join(", ") },
    ],
  });
}

function auditTrail(rows: Entry[]): unknown {
  const status = (row: Entry): string => t(`participants.entry.${!row.is_current ? "corrected" : row.is_submitted ? "submitted" : "new"}`);
  return worklist<Entry>({
    name: "audit-trail", caption: t("participants.trail"), empty: t("participants.noEntries"), rows, key: (row) => row.number,
    columns: [
      { label: t("participants.item"), value: (row) => row.item },
      { label: t("participants.value"), value: (row) => row.value, render: (row) => (row.is_current ? row.value : html`<s>${row.value}</s>`) },
      { label: t("participants.by"), value: (row) => row.by },
      { label: t("participants.at"), type: "time", value: (row) => row.at_ms },
      { label: t("participants.reason"), value: (row) => row.reason },
      { label: t("participants.status"), value: status },
      { label: t("participants.entry"), type: "number", exportOnly: true, value: (row) => row.number },
      { label: t("participants.corrects"), type: "number", exportOnly: true, value: (row) => row.corrects },
    ],
  });
}
