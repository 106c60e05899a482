// For tests: one side of a talk, without the portal. The room is the test's own memory: `sayInRoom` and `hearInRoom` (talkers.py).

import { loadSodium, sodium } from "consilium-web/client/sodium.js";
import { fromHex, toHex } from "consilium-web/msgpack.js";
import { Devices } from "/visit/devices.js";
import { Talk } from "/visit/talk.js";

const CHAIN = "00".repeat(32);
const VISIT = "11".repeat(16);
const pairOf = (side) => sodium.crypto_sign_seed_keypair(fromHex(`0${side}`.repeat(32)));

window.enter = async (side) => {
  await loadSodium();
  const pair = pairOf(side);
  const place = { chainId: CHAIN, visit: VISIT, sides: [0, 1].map((one) => toHex(pairOf(one).publicKey)), side,
    sign: (digest) => sodium.crypto_sign_detached(digest, pair.privateKey) };
  let after = 0;
  const room = {
    say: (text) => window.sayInRoom(side, text),
    hear: async () => {
      const texts = await window.hearInRoom(side, after);
      after += texts.length;
      return texts;
    },
  };
  const [theirs] = document.getElementsByTagName("video");
  const devices = new Devices(() => {});
  await devices.open();
  const talk = new Talk({ place, room, relays: {}, tracks: devices.tracks, changed: () => {
    if (theirs.srcObject !== talk.stream) theirs.srcObject = talk.stream;
    document.body.dataset.state = talk.refusal?.code ?? talk.state;
    window.seen = [...(window.seen ?? []), talk.state];
  } });
  Object.assign(window, { talk, devices });
  talk.begin();
  await talk.send(devices.tracks, devices.isOn);
};
document.body.dataset.state = "loaded";
