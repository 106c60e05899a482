// The links with which `consilium demo` logs in as a fictional person: `#<name>.<wallet root>[.<options>]`
// (cli/demo/roles/page.py). Any other network ignores them, so that users do not learn to trust keys in links.

import { loadSodium } from "../../client/sodium.js";
import type { Session } from "../../client/session.js";
import { Wallet } from "../../client/wallet.js";
import { toHex } from "../../msgpack.js";
import { Home } from "../home.js";
import { endpoint, goToLogin } from "../shift/login.js";

interface DemoLink {
  name: string;
  root: Uint8Array;
  /** The page that opens after the login. */
  page?: string;
  isStaff?: boolean;
  /** What the patient's browser stores, by application. */
  data?: Record<string, unknown>;
}

interface Network {
  chainId: string;
  network: string;
  genesis: string;
}

const DEMO_NETWORK = "consilium demo";
const LINK = /^#([\w%~-]{1,200})\.([\w-]{43})(?:\.([\w-]+))?$/;
/** The tab keeps its link, so that the visitor can continue after a reload or after the portal has locked. */
const STORAGE_KEY = "consilium.demo";

const fromBase64url = (text: string): Uint8Array => Uint8Array.from(atob(text.replaceAll("-", "+").replaceAll("_", "/")), (char) => char.charCodeAt(0));

function parseLink(fragment: string): DemoLink | null {
  const [, name, root, options] = LINK.exec(fragment) ?? [];
  if (!root) return null;
  try {
    return { ...(options && JSON.parse(new TextDecoder().decode(fromBase64url(options)))), name: decodeURIComponent(name), root: fromBase64url(root) };
  } catch {
    return null;
  }
}

export function storedDemoLink(): DemoLink | null {
  try {
    return parseLink(sessionStorage.getItem(STORAGE_KEY) ?? "");
  } catch {
    return null; // The browser blocks storage.
  }
}

async function walletOf({ name, root, isStaff }: DemoLink): Promise<Wallet> {
  await loadSodium();
  return new Wallet({ label: name, role: isStaff ? "practitioner" : "patient", root: toHex(root), compartments: [], speaks_for: null, blindings: [] });
}

/** Follows the link in `fragment`, or else the tab's stored link. It returns a patient's wallet, and sends staff to the gateway's login. */
export async function followDemoLink(loadNetwork: () => Promise<Network>, fragment?: string): Promise<Home | null> {
  const link = fragment === undefined ? storedDemoLink() : parseLink(fragment);
  if (!link) return null;
  if (fragment) history.replaceState(null, "", "#/");
  const network = await loadNetwork();
  if (network.network !== DEMO_NETWORK) return null;
  if (fragment) sessionStorage.setItem(STORAGE_KEY, fragment);
  if (link.isStaff) {
    history.replaceState(null, "", `#/${link.page ?? ""}`);
    await goToLogin(await endpoint(), link.name);
    return null;
  }
  const home = await Home.ofGuest(await walletOf(link), network);
  for (const [application, value] of Object.entries(link.data ?? {})) await home.keepThings(application, () => value);
  if (fragment && link.page) location.replace(`#/${link.page}`);
  return home;
}

/** Returns the own key of the fictional staff member who is logged in, or null if this is not such a login. */
export async function demoWallet(session: Session): Promise<Wallet | null> {
  const link = storedDemoLink();
  if (!link?.isStaff || session.network !== DEMO_NETWORK) return null;
  const wallet = await walletOf(link);
  return wallet.identity === session.identity ? wallet : null;
}
