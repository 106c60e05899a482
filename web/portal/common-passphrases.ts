// Recognises the passphrases that an attacker would guess first. `client/wallet/weak_passphrases.py` has the same rules.

import { Refused } from "../client/refused.js";

const list = (text: string): string[] => text.trim().split(" ");

export const WORDS = list(
  "admin administrator alexander april august autumn baseball basketball butterfly changeit changeme charlie " +
  "chocolate clinic computer consilium december default doctor dragon february football freedom geheim guest " +
  "hallo health hello helloworld herbst hospital hunter ichliebedich iloveyou internet january jennifer jordan " +
  "july june kennwort krankenhaus letmein liverpool login march master may michael michelle monkey mypassword " +
  "november nurse october pass passphrase password passwort patient pharmacy princess qwerty qwertz root samantha " +
  "secret september shadow sommer spring starwars summer sunshine superman test trustno user wallet welcome " +
  "whatever willkommen winter ",
);
export const RUNS = list(
  "01234567890 abcdefghijklmnopqrstuvwxyz qwertyuiopasdfghjklzxcvbnm qwertzuiopasdfghjklyxcvbnm 1q2w3e4r5t6y " +
  "1qaz2wsx3edc abcd123456 q1w2e3r4t5y6 zaq12wsx 1qazxsw2 qazwsxedc qweasdzxc a1b2c3d4e5 1122334455 147258369 " +
  "aa123456 ",
);
const LOOKALIKES: Record<string, string> = { 0: "o", 1: "i", 3: "e", 4: "a", "@": "a", 5: "s", $: "s" };

function isRun(text: string): boolean {
  const backwards = Array.from(text).toReversed().join("");
  return RUNS.some((one) => one.includes(text) || one.includes(backwards));
}

/** Returns whether a passphrase is a common word with decoration, one or two runs of keys, or a repeated pattern. */
export function isCommon(passphrase: string): boolean {
  const text = passphrase.toLowerCase().replace(/[\s!?.,#*_+=%&-]/g, "");
  const word = text.replace(/^[0-9]+|[0-9@$]+$/g, "").replace(/./g, (letter) => LOOKALIKES[letter] ?? letter);
  const splits = Array.from({ length: text.length + 1 }, (_, at) => at);
  return (
    WORDS.some((one) => word === one || word === one + one) ||
    splits.some((at) => isRun(text.slice(0, at)) && isRun(text.slice(at))) ||
    /^(.{1,4})\1+$/u.test(text)
  );
}

/** Returns a new passphrase, or throws `wallet.weak_passphrase` if it is common. */
export function uncommon(passphrase: string): string {
  if (isCommon(passphrase)) throw new Refused("wallet.weak_passphrase", "this passphrase is too common");
  return passphrase;
}
