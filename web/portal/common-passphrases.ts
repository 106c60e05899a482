// Recognises the passphrases that an attacker would guess first. `client/wallet/weak_passphrases.py` has the same rules.

import { Refused } from "../client/refused.js";

const list = (text: string): string[] => text.trim().split(" ");

export const WORDS = list(
  "admin administrator baseball basketball changeit changeme chocolate computer consilium default " +
  "doctor dragon football geheim hallo hospital ichliebedich iloveyou internet jennifer kennwort " +
  "krankenhaus letmein login master michelle monkey mypassword passphrase password passwort patient " +
  "princess qwerty qwertz secret starwars sunshine superman test trustno welcome whatever willkommen ",
);
export const RUNS = list(
  "01234567890 abcdefghijklmnopqrstuvwxyz qwertyuiopasdfghjklzxcvbnm qwertzuiopasdfghjklyxcvbnm " +
  "1q2w3e4r5t6y 1qaz2wsx3edc abcd123456 ",
);
const LOOKALIKES: Record<string, string> = { 0: "o", 1: "i", 3: "e", 4: "a", "@": "a", 5: "s", $: "s" };

/** Returns whether a passphrase is a common word with decoration, a run of keys, or a short repeated pattern. */
export function isCommon(passphrase: string): boolean {
  const text = passphrase.toLowerCase().replace(/[\s!?.,#*_-]/g, "");
  const word = text.replace(/^[0-9]+|[0-9@$]+$/g, "").replace(/./g, (letter) => LOOKALIKES[letter] ?? letter);
  const backwards = Array.from(text).toReversed().join("");
  return (
    WORDS.some((one) => word === one || word === one + one) ||
    RUNS.some((one) => one.includes(text) || one.includes(backwards)) ||
    /^(.{1,4})\1+$/u.test(text)
  );
}

/** Returns a new passphrase, or throws `wallet.weak_passphrase` if it is common. */
export function uncommon(passphrase: string): string {
  if (isCommon(passphrase)) throw new Refused("wallet.weak_passphrase", "this passphrase is too common");
  return passphrase;
}
