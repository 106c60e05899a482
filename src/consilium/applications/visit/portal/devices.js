// The camera and the microphone of this browser, as far as they are there and somebody lets the page use them. What is missing is
// said, and the talk goes on with the rest. One that is plugged in later is taken at once.

const KINDS = /** @type {const} */ (["audio", "video"]);
const NAMES = /** @type {const} */ ({ video: "camera", audio: "microphone" });
const WANTED = { video: { width: { ideal: 1280 }, height: { ideal: 720 }, facingMode: "user" }, audio: true };
/** Why a device is not there, by the name of the browser's error. */
const WHY = { NotAllowedError: "refused", SecurityError: "refused", NotReadableError: "busy", AbortError: "busy" };

export class Devices {
  #changed;

  /** @param {() => void} changed */
  constructor(changed) {
    this.#changed = changed;
    /** @type {import("./connection.js").Tracks} */
    this.tracks = { audio: null, video: null };
    /** The own picture, for its owner: the same for as long as the camera is, else it would flicker. @type {MediaStream | null} */
    this.picture = null;
    /** Whether the browser is asking its user. */
    this.isAsking = false;
    /** What lacks: "missing", "refused", "busy", or empty. */
    this.lacks = { camera: "", microphone: "" };
  }

  /** What is there and switched on. */
  get isOn() {
    return { camera: !!this.tracks.video?.enabled, microphone: !!this.tracks.audio?.enabled };
  }

  /** Ask for what is not there yet: for both, and where that fails for each by itself. */
  async open() {
    navigator.mediaDevices?.addEventListener("devicechange", this.#plugged);
    this.isAsking = true;
    const kinds = KINDS.filter((kind) => !this.tracks[kind]);
    if (!(await this.#ask(...kinds)) && kinds.length > 1) for (const kind of kinds) await this.#ask(kind);
    this.isAsking = false;
    this.#changed();
  }

  /** @param {"audio" | "video"} kind */
  turn(kind) {
    const track = this.tracks[kind];
    if (track) track.enabled = !track.enabled;
    this.#changed();
  }

  close() {
    navigator.mediaDevices?.removeEventListener("devicechange", this.#plugged);
    for (const track of Object.values(this.tracks)) track?.stop();
    this.tracks = { audio: null, video: null };
  }

  #plugged = async () => {
    for (const kind of KINDS) {
      if (!this.tracks[kind] && this.lacks[NAMES[kind]] !== "refused") await this.#ask(kind);
    }
    this.#changed();
  };

  /** @param {...("audio" | "video")} kinds */
  async #ask(...kinds) {
    try {
      const found = await navigator.mediaDevices.getUserMedia(Object.fromEntries(kinds.map((kind) => [kind, WANTED[kind]])));
      for (const track of found.getTracks()) this.#take(/** @type {"audio" | "video"} */ (track.kind), track);
      return true;
    } catch (error) {
      for (const kind of kinds) this.lacks[NAMES[kind]] = WHY[error.name] ?? "missing";
      return false;
    }
  }

  #take(kind, track) {
    this.tracks = { ...this.tracks, [kind]: track };
    this.lacks = { ...this.lacks, [NAMES[kind]]: "" };
    if (kind === "video") this.picture = new MediaStream([track]);
    track.onended = () => {
      [this.tracks, this.lacks] = [{ ...this.tracks, [kind]: null }, { ...this.lacks, [NAMES[kind]]: "missing" }];
      this.#changed();
    };
  }
}
