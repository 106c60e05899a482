// A patient's notification settings at the institution that notifies them, and this browser's push subscription.

import { toBase64 } from "../../client/base64.js";
import { sendRequest } from "../../client/patient-requests.ts";
import type { Session } from "../../client/session.js";
import { toHex } from "../../msgpack.js";
import { hasServiceWorker, registerWorker } from "../offline/registration.ts";
import { language } from "../parts/language.js";
import { InputError } from "../parts/submission.ts";
import { t } from "./texts.ts";

export interface Settings {
  /** Empty if the institution offers no Web Push. */
  push_key: string;
  /** The SHA-256 of each subscribed endpoint. */
  devices: string[];
  offers_email: boolean;
  email: string;
  is_email_confirmed: boolean;
}

export type Change =
  | { action: "show" | "remove-email" }
  | { action: "add-push"; endpoint: string; p256dh: string; auth: string; language: string }
  | { action: "remove-push"; endpoint?: string }
  | { action: "set-email"; address: string; language: string }
  | { action: "confirm-email"; code: string };

/** Applies a change at the institution that enrolled the patient, or else at the first member (client/notifications.py). */
export async function configure(session: Session, change: Change): Promise<Settings> {
  const [{ validators }, { sponsor }] = await Promise.all([session.rpc.call("node.status"), session.state("identity", session.identity)]);
  const members: string[] = validators.map((one: { institution: string }) => one.institution);
  return sendRequest(session, members.includes(sponsor) ? sponsor : members.toSorted()[0], "notifications.configure", session.identity, change);
}

export const supportsPush = (): boolean => hasServiceWorker() && "PushManager" in window && "Notification" in window;

/** Returns this browser's push endpoint if it is among the patient's devices. */
export async function ownEndpoint({ devices }: Settings): Promise<string | null> {
  const registration = supportsPush() ? await navigator.serviceWorker.getRegistration() : undefined;
  const endpoint = (await registration?.pushManager.getSubscription())?.endpoint;
  if (!endpoint) return null;
  return devices.includes(toHex(new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(endpoint))))) ? endpoint : null;
}

/** Asks for permission, and subscribes this browser. Call it directly from a click, as Safari requires. */
export async function subscribe(pushKey: string): Promise<Change> {
  if ((await Notification.requestPermission()) !== "granted") throw new InputError(t("notifications.blocked"));
  const { pushManager } = await registerWorker();
  // A browser has one subscription for a site, and it is bound to one institution's key.
  const existing = await pushManager.getSubscription();
  const existingKey = toBase64(new Uint8Array(existing?.options.applicationServerKey ?? new ArrayBuffer(0)));
  if (existing && existingKey.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "") !== pushKey) await existing.unsubscribe();
  const subscription = await pushManager.subscribe({ userVisibleOnly: true, applicationServerKey: pushKey }).catch(() => {
    throw new InputError(t("notifications.noService"));
  });
  const { p256dh = "", auth = "" } = subscription.toJSON().keys ?? {};
  return { action: "add-push", endpoint: subscription.endpoint, p256dh, auth, language: language() };
}
