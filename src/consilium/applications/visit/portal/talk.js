// A talk of two, from browser to browser. Nobody between them hears it, and nobody between them can pretend to be the other side.
//
//   const talk = new Talk({ place, room, relays, tracks, changed: () => this.requestUpdate() });
//   talk.begin();
//   video.srcObject = talk.stream;
//
// A page that was closed or loaded anew says hello again, and the other side connects to it. Where only the network changed, the two
// look for another way and keep the connection.

import { Refused, isAway } from "consilium-web/client/refused.js";
import { pause } from "consilium-web/client/rpc.js";
import { Connection } from "./connection.js";
import { ANYBODY, Line } from "./line.js";

/** Texts that wait for the network. */
const WAITING_MAX = 64;
const LINES_MAX = 500;
const LINE_CHARS_MAX = 1_000;
const AWAY_PAUSE_MS = 1_000;
/** Whoever said hello and is not there after this time closed the page again. */
const JOINING_MS_MAX = 20_000;
const LEAVING_MS_MAX = 2_000;

/**
 * Where the two find each other: `hear` waits for what the other side says, and answers an empty list after a while.
 * @typedef {{say: (text: string, signal: AbortSignal) => Promise<unknown>, hear: (signal: AbortSignal) => Promise<string[]>}} Room
 * @typedef {"waiting" | "joining" | "talking" | "away" | "left" | "elsewhere" | "over"} State
 */

export class Talk {
  #line;
  #room;
  #relays;
  #side;
  #tracks;
  #changed;
  #heard;
  #other = ANYBODY;
  /** @type {Connection | null} */
  #connection = null;
  /** @type {{to: string, said: any}[]} */
  #waiting = [];
  #isSending = false;
  #end = new AbortController();
  #joining = 0;
  #isOn = { camera: false, microphone: false };

  /**
   * `heard` gets what the other page says with `tell`.
   * @param {{place: import("./line.js").Place, room: Room, relays: RTCConfiguration, tracks: import("./connection.js").Tracks,
   *   changed: () => void, heard?: (words: any) => void}} what
   */
  constructor({ place, room, relays, tracks, changed, heard = () => {} }) {
    this.#line = new Line(place);
    [this.#room, this.#relays, this.#side, this.#tracks, this.#changed, this.#heard] = [room, relays, place.side, tracks, changed, heard];
    /** @type {State} */
    this.state = "waiting";
    /** Why it is over, where something went wrong. @type {any} */
    this.refusal = null;
    /** What the other side has switched on. */
    this.theirs = { camera: false, microphone: false };
    /** What the two wrote. @type {{isOwn: boolean, text: string}[]} */
    this.lines = [];
  }

  /** What the other side sends; null while nobody is there. */
  get stream() {
    return this.#connection?.stream ?? null;
  }

  begin() {
    addEventListener("online", this.#online);
    addEventListener("pagehide", this.#hidden);
    this.#say(ANYBODY, { hello: true });
    this.#listen();
  }

  /** Hang up. */
  async end() {
    if (this.#end.signal.aborted) return;
    if (this.#other && this.#connection) {
      const text = this.#line.write(this.#other, { bye: "left" });
      await Promise.race([this.#room.say(text, this.#end.signal).catch(() => {}), pause(LEAVING_MS_MAX)]);
    }
    this.#close("over");
  }

  /** Other tracks, or none. `isOn` says what the other side can see and hear. @param {import("./connection.js").Tracks} tracks @param {{camera: boolean, microphone: boolean}} isOn */
  async send(tracks, isOn) {
    [this.#tracks, this.#isOn] = [tracks, isOn];
    await this.#connection?.send(tracks);
    this.#connection?.write(isOn);
  }

  /** @param {string} text @returns {boolean} whether it left */
  write(text) {
    const isSent = this.#connection?.write({ text }) ?? false;
    if (isSent) this.#note({ isOwn: true, text });
    return isSent;
  }

  /** Something that the other page understands. @param {any} words @returns {boolean} whether it left */
  tell(words) {
    return this.#connection?.write({ told: words }) ?? false;
  }

  // ---- what the other side says

  async #listen() {
    const { signal } = this.#end;
    for (let wasAway = false; !signal.aborted; ) {
      try {
        for (const text of await this.#room.hear(signal)) await this.#take(this.#line.read(text));
        if (wasAway && this.state !== "talking") this.#connection?.restart();
        wasAway = false;
      } catch (error) {
        if (signal.aborted) return;
        if (error.code === "rooms.closed" && this.state === "talking") return; // who talks needs no room
        if (!isAway(error)) return this.#fail(error);
        wasAway = true;
        await pause(AWAY_PAUSE_MS);
      }
    }
  }

  /** @param {import("./line.js").Heard | null} heard */
  async #take(heard) {
    if (!heard || this.#end.signal.aborted) return;
    const { from, to, said, isNew } = heard;
    if (isNew) this.#meet(from, to !== ANYBODY);
    if (from !== this.#other) return; // a page that somebody left for another one
    if (said.bye) this.#left(said.bye);
    else if (!said.hello) await this.#connection?.take(said);
  }

  // Somebody opened the page: the talk goes on there.
  #meet(presence, knowsUs) {
    if (this.#other) this.#say(this.#other, { bye: "elsewhere" });
    this.#connection?.close();
    this.#other = presence;
    if (!knowsUs) this.#say(presence, { hello: true });
    const connection = new Connection({ isPolite: this.#side === 0, relays: this.#relays, tracks: this.#tracks,
      say: (step) => this.#say(presence, step), told: (words) => this.#connection === connection && this.#told(words) });
    this.#connection = connection;
    this.theirs = { camera: false, microphone: false };
    clearTimeout(this.#joining);
    this.#joining = setTimeout(() => this.state === "joining" && this.#turn("waiting"), JOINING_MS_MAX);
    this.#turn("joining");
  }

  #left(how) {
    if (how === "elsewhere") return this.#close("elsewhere");
    this.#connection?.close();
    [this.#connection, this.#other] = [null, ANYBODY];
    this.#turn("left");
  }

  #told(words) {
    if (words?.text) this.#note({ isOwn: false, text: String(words.text).slice(0, LINE_CHARS_MAX) });
    else if (words?.told) this.#heard(words.told);
    else if (words) this.theirs = { camera: !!words.camera, microphone: !!words.microphone };
    const { isOpen, wasOpen } = this.#connection;
    if (isOpen && this.state !== "talking") this.#connection.write(this.#isOn);
    this.#turn(isOpen ? "talking" : wasOpen ? "away" : this.state);
  }

  #note(line) {
    this.lines = [...this.lines, line].slice(-LINES_MAX);
    this.#changed();
  }

  // ---- what this side says: in order, and again where the network was away

  #say(to, said) {
    const last = this.#waiting.at(-1);
    if (said.candidates && last?.said.candidates && last.to === to) last.said.candidates.push(...said.candidates);
    else this.#waiting.push({ to, said });
    this.#waiting.splice(0, this.#waiting.length - WAITING_MAX);
    if (!this.#isSending) this.#send();
  }

  async #send() {
    const { signal } = this.#end;
    this.#isSending = true;
    while (this.#waiting.length && !signal.aborted) {
      const next = this.#waiting.shift();
      try {
        await this.#room.say(this.#line.write(next.to, next.said), signal);
      } catch (error) {
        if (signal.aborted) break;
        if (!isAway(error)) this.#fail(error);
        this.#waiting.unshift(next);
        await pause(AWAY_PAUSE_MS);
      }
    }
    this.#isSending = false;
  }

  // ---- its end

  #online = () => this.#connection?.restart();

  // The other side sees at once that the page is closed.
  #hidden = () => this.#connection?.close();

  #fail(error) {
    this.refusal = error instanceof Refused ? error : new Refused("visit.talk_failed", String(error?.message ?? error));
    this.#close("over");
  }

  #close(state) {
    if (this.#end.signal.aborted) return;
    removeEventListener("online", this.#online);
    removeEventListener("pagehide", this.#hidden);
    clearTimeout(this.#joining);
    this.#end.abort();
    this.#connection?.close();
    this.#turn(state);
  }

  /** @param {State} state */
  #turn(state) {
    this.state = state;
    this.#changed();
  }
}
