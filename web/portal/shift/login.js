// Logging in at the institution's own login, through its FHIR endpoint (SMART App Launch 2.2 with PKCE). What lies in this
// tab meanwhile is no secret that outlasts the minute; tokens are in memory alone.

import { Refused, require } from "../../client/refused.js";

const CLIENT = "consilium-portal";
const SCOPE = "openid fhirUser online_access user/*.cruds";
const KEPT = "consilium.login";
/** A token is renewed so long before it ends. */
const SPARE_MS = 60_000;

/** The institution's endpoint; empty where this node has none, or the page did not come from a node. @returns {Promise<string>} */
export async function endpoint() {
  if (!location.protocol.startsWith("http") || document.getElementById("one-file")) return "";
  try {
    return (await (await fetch("/portal.json")).json()).endpoint ?? "";
  } catch {
    return ""; // an older node, or none
  }
}

/** To the institution's login, and back to where the page is. Only a demo network follows `hint`. @param {string} fhir @param {string} [hint] */
export async function goToLogin(fhir, hint = "") {
  const { authorization_endpoint: address } = await configuration(fhir);
  const [state, verifier] = [word(), word()];
  const redirect = `${location.origin}/`;
  sessionStorage.setItem(KEPT, JSON.stringify({ fhir, state, verifier, redirect, hash: location.hash }));
  const asked = { response_type: "code", client_id: CLIENT, redirect_uri: redirect, scope: SCOPE, state, aud: fhir, prompt: "login", ...(hint && { login_hint: hint }),
    code_challenge: base64url(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier))), code_challenge_method: "S256" };
  location.assign(`${address}?${new URLSearchParams(asked)}`);
}

/** What the login sent back, if this page comes from there. @returns {Promise<Tokens | null>} */
export async function comeBack() {
  const found = new URLSearchParams(location.search);
  if (!found.has("state")) return null;
  const { fhir, state, verifier, redirect, hash } = JSON.parse(sessionStorage.getItem(KEPT) ?? "{}");
  sessionStorage.removeItem(KEPT);
  history.replaceState(null, "", `${location.pathname}${hash ?? ""}`);
  if (found.get("state") !== state) throw new Refused("portal.login_refused", "the login was begun in another window");
  if (!found.has("code")) throw new Refused("portal.login_refused", found.get("error_description") ?? found.get("error") ?? "");
  const { issuer, token_endpoint: address, revocation_endpoint: revocation } = await configuration(fhir);
  const tokens = new Tokens({ fhir, issuer, address, revocation });
  await tokens.fetch({ grant_type: "authorization_code", code: found.get("code"), redirect_uri: redirect, code_verifier: verifier });
  return tokens;
}

/** What a login is worth: a token for each request, renewed by itself for as long as the login stands. */
export class Tokens {
  #access = "";
  #refresh = "";
  #untilMs = 0;
  /** @type {Promise<void> | null} */
  #renewing = null;

  constructor({ fhir, issuer, address, revocation }) {
    this.fhir = fhir;
    this.issuer = issuer;
    this.address = address;
    this.revocation = revocation;
  }

  /** Refuses once it has ended. @returns {Promise<string>} */
  async now() {
    require(this.#access, "portal.shift_over");
    if (Date.now() > this.#untilMs - SPARE_MS) {
      this.#renewing ??= this.fetch({ grant_type: "refresh_token", refresh_token: this.#refresh }).finally(() => (this.#renewing = null));
      await this.#renewing;
    }
    return this.#access;
  }

  /** @param {Record<string, string>} asked */
  async fetch(asked) {
    let answer, found;
    try {
      answer = await fetch(this.address, { method: "POST", body: new URLSearchParams({ ...asked, client_id: CLIENT }) });
      found = await answer.json();
    } catch {
      throw new Refused("rpc.unreachable", this.address);
    }
    const isForNow = answer.status >= 500 || answer.status === 429;
    if (!answer.ok) throw new Refused(isForNow ? "rpc.unreachable" : "portal.shift_over", found.error_description ?? found.error);
    [this.#access, this.#refresh, this.#untilMs] = [found.access_token, found.refresh_token ?? "", Date.now() + found.expires_in * 1000];
  }

  /** All of it is worth nothing from now on. Also while the page is being closed. */
  end() {
    if (!this.#access) return;
    const body = new URLSearchParams({ token: this.#refresh || this.#access, client_id: CLIENT });
    fetch(this.revocation, { method: "POST", body, keepalive: true }).catch(() => {}); // it ends by itself, later
    [this.#access, this.#refresh] = ["", ""];
  }
}

async function configuration(fhir) {
  try {
    const answer = await fetch(`${fhir}/.well-known/smart-configuration`);
    if (answer.ok) return await answer.json();
  } catch {
    // nobody is there
  }
  throw new Refused("portal.no_endpoint", fhir);
}

const word = () => base64url(crypto.getRandomValues(new Uint8Array(32)));

/** @param {Uint8Array | ArrayBuffer} bytes */
const base64url = (bytes) => btoa(String.fromCharCode(...new Uint8Array(bytes))).replaceAll("+", "-").replaceAll("/", "_").replace(/=+$/, "");
