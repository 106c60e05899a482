// The service worker shows push notifications, and serves the emergency card if the portal cannot be reached.
// It caches three static files and no personal data. It never serves the portal itself from a cache.

interface ExtendableEvent extends Event {
  waitUntil(work: Promise<unknown>): void;
}

interface Events {
  install: ExtendableEvent;
  activate: ExtendableEvent;
  fetch: ExtendableEvent & { request: Request; respondWith(response: Promise<Response>): void };
  push: ExtendableEvent & { data: { json(): { title: string; body: string; urgent: boolean } } | null };
  notificationclick: ExtendableEvent & { notification: Notification };
}

/** The parts of `ServiceWorkerGlobalScope` that are used here. Its own types conflict with those of the DOM. */
interface Scope {
  addEventListener<Name extends keyof Events>(name: Name, listener: (event: Events[Name]) => void): void;
  registration: ServiceWorkerRegistration;
  clients: { claim(): Promise<void>; matchAll(): Promise<{ url: string; focus(): Promise<unknown> }[]>; openWindow(url: string): Promise<unknown> };
  skipWaiting(): Promise<void>;
}

const worker = globalThis as unknown as Scope;
const CACHE = "consilium-offline";
const CARD_PAGE = "emergency-card.html";
const FILES = [CARD_PAGE, "emergency-card.js", "style.css"];
/** In an emergency, a weak signal must not hold up the card. */
const NETWORK_TIMEOUT_MS = 5_000;

const fillCache = async (): Promise<void> => (await caches.open(CACHE)).addAll(FILES);

/** Fetches a request. If the network fails or is slow, it returns the cached file instead. */
async function networkFirst(request: Request, file: string): Promise<Response> {
  const fetching = fetch(request);
  const timeout = new Promise<null>((resolve) => setTimeout(resolve, NETWORK_TIMEOUT_MS, null));
  const response = await Promise.race([fetching.catch(() => null), timeout]);
  return response && response.status < 500 ? response : (await caches.match(file, { cacheName: CACHE })) ?? fetching;
}

worker.addEventListener("install", (event) => event.waitUntil(fillCache().then(() => worker.skipWaiting())));
worker.addEventListener("activate", (event) => event.waitUntil(worker.clients.claim()));

worker.addEventListener("fetch", (event) => {
  const { request } = event;
  const url = new URL(request.url);
  const file = `${url.origin}${url.pathname}`.replace(worker.registration.scope, "");
  if (FILES.includes(file)) {
    event.respondWith(networkFirst(request, file));
  } else if (request.mode === "navigate" && ["", "index.html"].includes(file) && !url.search) {
    event.respondWith(networkFirst(request, CARD_PAGE));
    event.waitUntil(fillCache().catch(() => {})); // This picks up a new build. Without a connection, the old files stay.
  }
});

worker.addEventListener("push", (event) => {
  const { title = "Consilium", body = "", urgent = false } = event.data?.json() ?? {};
  // A notification replaces an earlier one with the same tag, so ordinary news never hides an urgent message.
  const options = { body, icon: "icon-192.png", tag: urgent ? "urgent" : "news", renotify: true, requireInteraction: urgent };
  event.waitUntil(worker.registration.showNotification(title, options));
});

worker.addEventListener("notificationclick", (event) => {
  event.notification.close();
  event.waitUntil(worker.clients.matchAll().then((windows) =>
    windows.find((one) => !one.url.includes(CARD_PAGE))?.focus() ?? worker.clients.openWindow(worker.registration.scope)));
});
