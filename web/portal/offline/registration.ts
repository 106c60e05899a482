// Registers the service worker. The portal does so only if the patient turns on notifications or saves an emergency card.

import { InputError } from "../parts/submission.ts";
import { t } from "./texts.ts";

const INSTALL_TIMEOUT_MS = 60_000;

/** The portal's single file has no address from which a service worker could load. */
export const hasServiceWorker = (): boolean => "serviceWorker" in navigator && !document.getElementById("one-file");

/** Resolves once the worker is active, and has therefore cached the offline page. */
export async function registerWorker(): Promise<ServiceWorkerRegistration> {
  const timeout = new Promise<null>((resolve) => setTimeout(resolve, INSTALL_TIMEOUT_MS, null));
  const ready = navigator.serviceWorker.register("service-worker.js").then(() => navigator.serviceWorker.ready, () => null);
  const registration = await Promise.race([ready, timeout]);
  if (!registration) throw new InputError(t("offline.notInstalled"));
  return registration;
}
