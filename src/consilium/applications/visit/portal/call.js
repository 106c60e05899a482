// The waiting room and the talk, for either side: first a look at one's own picture, then the two see each other.
//
//   html`<cs-call .place=${place} .enter=${door} .other=${"Linden Clinic"} .join=${() => …} .heard=${(words) => …} @left=${() => …}></cs-call>`

import { html, nothing } from "lit";
import { live } from "lit/directives/live.js"; // a picture that is set again begins anew, even where it is the same
import { t } from "consilium-web/portal/parts/language.js";
import { Part } from "consilium-web/portal/parts/part.js";
import "consilium-web/portal/parts/refusal.js";
import { Devices } from "./devices.js";
import { levelOf } from "./level.js";
import { Talk } from "./talk.js";

/** Whoever talks touches nothing for long, and is there all the same. */
const STIR_MS = 60_000;
const LINE_CHARS_MAX = 1_000;

class Call extends Part {
  static properties = { other: {}, isIn: { state: true }, isOut: { state: true }, isBusy: { state: true }, problem: { state: true }, level: { state: true } };

  #devices = new Devices(() => this.#changed());
  /** @type {Talk | null} */
  #talk = null;
  #stirring = 0;
  #quiet = () => {};
  /** Keeps a phone's screen on. @type {{release: () => Promise<void>} | null} */
  #awake = null;

  constructor() {
    super();
    /** @type {import("./line.js").Place} */
    this.place = null;
    /** @type {() => Promise<{room: import("./talk.js").Room, relays: RTCConfiguration}>} */
    this.enter = null;
    /** Whom one talks to, as people call them. */
    this.other = "";
    /** Signs that this side is there. @type {() => Promise<unknown>} */
    this.join = async () => {};
    /** What the other page says that is neither picture nor text. @type {(words: any) => void} */
    this.heard = () => {};
    this.isIn = false;
    /** Whether somebody left: nothing films them any more. */
    this.isOut = false;
    this.isBusy = false;
    /** @type {any} */
    this.problem = null;
    this.level = 0;
  }

  connectedCallback() {
    super.connectedCallback();
    addEventListener("beforeunload", this.#closing);
    this.#devices.open();
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    removeEventListener("beforeunload", this.#closing);
    this.leave();
    this.#devices.close();
    this.#quiet();
  }

  /** Tell the other page something. @param {any} words @returns {boolean} whether it left */
  tell(words) {
    return this.#talk?.tell(words) ?? false;
  }

  /** Whether the two see each other at the moment. */
  get isTalking() {
    return this.#talk?.state === "talking";
  }

  leave() {
    clearInterval(this.#stirring);
    this.#awake?.release().catch(() => {});
    this.#talk?.end();
    [this.#talk, this.#awake, this.isIn] = [null, null, false];
  }

  // A finger that pulls the page down on a phone loads it anew: the browser asks first.
  #closing = (event) => {
    if (this.isTalking) event.preventDefault();
  };

  async #out() {
    this.leave();
    this.#devices.close();
    this.#quiet();
    this.isOut = true;
    await this.updateComplete;
    /** @type {HTMLElement | null} */ (this.querySelector("[tabindex]"))?.focus();
    this.dispatchEvent(new Event("left"));
  }

  #back() {
    this.isOut = false;
    this.#devices.open();
  }

  #changed() {
    this.#quiet();
    const { audio } = this.#devices.tracks;
    this.#quiet = audio && !this.isIn ? levelOf(audio, (level) => (this.level = level)) : () => {};
    this.#talk?.send(this.#devices.tracks, this.#devices.isOn);
    this.requestUpdate();
  }

  async #enter() {
    [this.isBusy, this.problem] = [true, null];
    try {
      await this.join();
      const { room, relays } = await this.enter();
      if (!this.isConnected) return;
      this.#talk = new Talk({ place: this.place, room, relays, tracks: this.#devices.tracks, heard: this.heard, changed: () => this.#moved() });
      this.isIn = true;
      this.#talk.begin();
      this.#changed();
      this.#stirring = window.setInterval(() => this.dispatchEvent(new Event("stir", { bubbles: true })), STIR_MS);
      this.#awake = await /** @type {any} */ (navigator).wakeLock?.request("screen").catch(() => null);
    } catch (error) {
      this.problem = error;
    } finally {
      this.isBusy = false;
    }
  }

  #moved() {
    this.requestUpdate();
    this.dispatchEvent(new Event("moved"));
  }

  render() {
    if (this.isOut) {
      return html`<section class="asked-for"><p tabindex="-1">${t("call.out")}</p>
        <div class="buttons first"><button class="second" @click=${() => this.#back()}>${t("call.again")}</button></div></section>`;
    }
    return this.isIn && this.#talk ? this.#talking(this.#talk) : this.#waiting();
  }

  #waiting() {
    const { audio, video } = this.#devices.tracks;
    return html`<section class="call">
      <div class="screen mirror">${this.#own(video)}</div>
      <div>
        ${audio ? html`<label class="level">${t("call.level")}<meter min="0" max="1" .value=${this.level}></meter></label>` : nothing}
        ${this.#lacks()}
        <cs-refusal .error=${this.problem}></cs-refusal>
        <div class="buttons first"><button ?disabled=${this.isBusy} @click=${() => this.#enter()}>${t(this.isBusy ? "shell.working" : "call.join")}</button></div>
      </div></section>`;
  }

  /** @param {Talk} talk */
  #talking(talk) {
    const { tracks, isOn } = this.#devices;
    const isOver = talk.state === "elsewhere" || talk.state === "over";
    const isDark = talk.state !== "talking" || !talk.theirs.camera;
    return html`<section class="call talk">
      <div class="screen">
        <video autoplay playsinline .srcObject=${live(talk.stream)} aria-label=${t("call.theirs", { who: this.other })} ?hidden=${isDark}></video>
        <p class="state ${isDark ? "" : "hidden"}" role="status">${this.#state(talk)}</p>
        <div class="mirror small">${this.#own(tracks.video && isOn.camera ? tracks.video : null)}</div>
      </div>
      <cs-refusal .error=${talk.refusal}></cs-refusal>
      ${talk.state === "talking" && !talk.theirs.microphone ? html`<p class="soft">${t("call.silent", { who: this.other })}</p>` : nothing}
      ${isOver ? html`<div class="buttons first"><button @click=${() => this.#again()}>${t(talk.state === "elsewhere" ? "call.here" : "call.again")}</button></div>`
        : html`<div class="buttons first">${this.#switch("audio", tracks.audio, isOn.microphone)}${this.#switch("video", tracks.video, isOn.camera)}
            ${document.pictureInPictureEnabled && !isDark ? html`<button class="second" @click=${() => this.#float()}>${t("call.float")}</button>` : nothing}
            <button class="danger" @click=${() => this.#out()}>${t("call.leave")}</button></div>
          ${this.#lacks()}${this.#writing(talk)}`}
    </section>`;
  }

  /** Keeps the other side in view while a clinician scrolls through the chart. The browser refuses until a frame has arrived. */
  #float() {
    this.querySelector("video")?.requestPictureInPicture().catch(() => {});
  }

  /** @param {Talk} talk */
  #state(talk) {
    if (talk.state === "talking") return talk.theirs.camera ? "" : t("call.dark", { who: this.other });
    return t(`call.state.${talk.state}`, { who: this.other });
  }

  #own(video) {
    return video ? html`<video autoplay playsinline muted .srcObject=${live(this.#devices.picture)} aria-label=${t("call.own")}></video>`
      : html`<p class="state">${t(this.#devices.isAsking ? "call.asking" : "call.unseen")}</p>`;
  }

  #switch(kind, track, isOn) {
    return track ? html`<button class="second" @click=${() => this.#devices.turn(kind)}>${t(`call.${kind}.${isOn ? "off" : "on"}`)}</button>` : nothing;
  }

  #lacks() {
    const { lacks } = this.#devices;
    const isRefused = lacks.camera === "refused" && lacks.microphone === "refused";
    const said = isRefused ? [html`<p>${t("call.both.refused")}</p>`]
      : ["camera", "microphone"].filter((one) => lacks[one]).map((one) => html`<p>${t(`call.${one}.${lacks[one]}`)}</p>`);
    return said.length ? html`<div class="lacks" role="status">${said}<p class="soft">${t("call.anyway")}
      <button class="link" @click=${() => this.#devices.open()}>${t("call.retry")}</button></p></div>` : nothing;
  }

  /** @param {Talk} talk */
  #writing(talk) {
    return html`<div class="writing"><ol aria-live="polite" aria-label=${t("call.written")}>${talk.lines.map((one) =>
      html`<li class=${one.isOwn ? "own" : ""}><span class="hidden">${one.isOwn ? t("names.you") : this.other}: </span>${one.text}</li>`)}</ol>
      <form @submit=${(event) => this.#write(event)}><label>${t("call.write")}<input name="text" autocomplete="off" required maxlength=${LINE_CHARS_MAX}></label>
        <button class="second" ?disabled=${talk.state !== "talking"}>${t("call.send")}</button></form></div>`;
  }

  /** @param {SubmitEvent} event */
  #write(event) {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.target);
    const text = String(new FormData(form).get("text")).trim();
    if (text && this.#talk.write(text)) form.reset();
  }

  #again() {
    this.leave();
    return this.#enter();
  }
}
customElements.define("cs-call", Call);
