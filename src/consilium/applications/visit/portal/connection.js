// One connection between two browsers: sound and pictures, and a channel for what is written. WebRTC encrypts it between the
// certificates that the two descriptions name, and these come signed (line.js).
//
// Both may change the connection at the same time; then the polite side takes its own offer back ("perfect negotiation", W3C WebRTC 1.0,
// section 10.7). The other side alone begins, so that both have one place for sound and one for pictures, whoever has a camera.

const KINDS = /** @type {const} */ (["audio", "video"]);
const CHANNEL = { negotiated: true, id: 0 };
const WORDS_CHARS_MAX = 16_000;

/**
 * @typedef {{audio: MediaStreamTrack | null, video: MediaStreamTrack | null}} Tracks
 * @typedef {{offer?: number, answer?: number, sdp?: string, candidates?: RTCIceCandidateInit[]}} Step
 */

export class Connection {
  #peer;
  #channel = null;
  #isPolite;
  #say;
  #told;
  #tracks;
  /** The number of the offer that this side made last, and of the other's that was answered. */
  #own = 0;
  #theirs = 0;
  #isOffering = false;
  #isIgnoring = false;

  /**
   * `say` carries a step to the other side; `told` gets what it writes, and nothing where only the state changed.
   * @param {{isPolite: boolean, relays: RTCConfiguration, tracks: Tracks, say: (step: Step) => void, told: (words?: any) => void}} what
   */
  constructor({ isPolite, relays, tracks, say, told }) {
    [this.#isPolite, this.#say, this.#told, this.#tracks] = [isPolite, say, told, tracks];
    /** What the other side sends. */
    this.stream = new MediaStream();
    /** Whether it was open once. */
    this.wasOpen = false;
    this.#peer = new RTCPeerConnection({ ...relays, bundlePolicy: "max-bundle" });
    this.#peer.onicecandidate = ({ candidate }) => candidate?.candidate && say({ candidates: [candidate.toJSON()] });
    this.#peer.onnegotiationneeded = () => this.#offer();
    this.#peer.onconnectionstatechange = () => this.#moved();
    this.#peer.ontrack = ({ track }) => {
      this.stream.addTrack(track);
      told();
    };
    if (isPolite) return;
    for (const kind of KINDS) this.#peer.addTransceiver(tracks[kind] ?? kind, { direction: "sendrecv" });
    this.#open();
  }

  get isOpen() {
    return this.#peer.connectionState === "connected" && this.#channel?.readyState === "open";
  }

  /** @param {Step} step */
  async take(step) {
    if (step.candidates) return this.#reach(step.candidates);
    if (step.answer !== undefined) {
      const isAwaited = step.answer === this.#own && this.#peer.signalingState === "have-local-offer";
      if (isAwaited) await this.#peer.setRemoteDescription({ type: "answer", sdp: step.sdp });
    } else if (step.offer > this.#theirs) {
      await this.#answer(step);
    }
  }

  /** Look for another way to the other side: a network changed. */
  restart() {
    this.#peer.restartIce();
  }

  /** Send another camera or microphone from now on, or none. @param {Tracks} tracks */
  async send(tracks) {
    this.#tracks = tracks;
    const places = this.#peer.getTransceivers();
    await Promise.all(KINDS.map((kind) => places.find((one) => one.receiver.track.kind === kind)?.sender.replaceTrack(tracks[kind])));
  }

  /** @param {any} words @returns {boolean} whether they left */
  write(words) {
    if (this.#channel?.readyState !== "open") return false;
    this.#channel.send(JSON.stringify(words));
    return true;
  }

  close() {
    if (this.#channel) this.#channel.onclose = null;
    this.#peer.close();
  }

  #open() {
    this.#channel = this.#peer.createDataChannel("words", CHANNEL);
    this.#channel.onopen = () => this.#moved();
    this.#channel.onclose = () => this.#told();
    this.#channel.onmessage = ({ data }) => this.#told(wordsIn(data));
  }

  #moved() {
    this.wasOpen ||= this.isOpen;
    if (this.#peer.connectionState === "failed" && navigator.onLine) this.restart();
    this.#told();
  }

  async #offer() {
    this.#isOffering = true;
    try {
      await this.#peer.setLocalDescription();
      this.#own += 1;
      this.#sayOffer();
    } finally {
      this.#isOffering = false;
    }
  }

  #sayOffer() {
    this.#say({ offer: this.#own, sdp: this.#peer.localDescription.sdp });
  }

  /** @param {Step} step */
  async #answer({ offer, sdp }) {
    const isCrossing = this.#isOffering || this.#peer.signalingState !== "stable";
    this.#isIgnoring = isCrossing && !this.#isPolite;
    if (this.#isIgnoring) {
      if (!this.#isOffering) this.#sayOffer(); // the other side may never have had it
      return;
    }
    this.#theirs = offer;
    await this.#peer.setRemoteDescription({ type: "offer", sdp });
    if (!this.#channel) await this.#join();
    await this.#peer.setLocalDescription();
    this.#say({ answer: offer, sdp: this.#peer.localDescription.sdp });
  }

  // The polite side sends in the places that the other one offers.
  async #join() {
    this.#open();
    for (const place of this.#peer.getTransceivers()) place.direction = "sendrecv";
    await this.send(this.#tracks);
  }

  async #reach(candidates) {
    for (const one of candidates) {
      try {
        await this.#peer.addIceCandidate(one);
      } catch (error) {
        if (!this.#isIgnoring) console.info(`a way to the other side is of no use: ${error.message}`);
      }
    }
  }
}

/** What the other page says; undefined where it is nothing that a page would say. @param {any} data */
function wordsIn(data) {
  try {
    const words = typeof data === "string" && data.length <= WORDS_CHARS_MAX ? JSON.parse(data) : undefined;
    return typeof words === "object" && words !== null ? words : undefined;
  } catch {
    return undefined;
  }
}
