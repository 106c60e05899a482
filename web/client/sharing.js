// A compartment's secret, split so that some of its custodians open a record together (client/sealing/sharing.py).

import { fromHex, toHex } from "../msgpack.js";
import { sealTo } from "./boxes.js";
import { encode } from "./codec.js";
import { ORDER, add, isPoint, isScalar, multiply, multiplyAdd, multiplyBase, publicScalar, randomScalar } from "./group.js";
import { require } from "./refused.js";

/** A fresh secret that `threshold` of `custodians` institutions use together. @param {number} threshold @param {number} custodians */
export function makeSecret(threshold, custodians) {
  for (;;) {
    const secret = { coefficients: Array.from({ length: threshold }, () => toHex(randomScalar())), custodians };
    if (sharesOf(secret).every(isScalar)) return secret;
  }
}

/** What everybody may know of a secret: its point first. */
export const commitmentsOf = ({ coefficients }) => coefficients.map((one) => toHex(multiplyBase(fromHex(one))));

function sharesOf({ coefficients, custodians }) {
  const [last, ...rest] = coefficients.map(fromHex).reverse();
  return Array.from({ length: custodians }, (_, i) =>
    rest.reduce((value, one) => multiplyAdd(value, publicScalar(BigInt(i + 1)), one), last));
}

/** Each custodian's share, sealed to it. @param {string[]} recipients X25519 keys */
export function sealParcels(secret, key, recipients) {
  return sharesOf(secret).map((scalar, i) =>
    sealTo(fromHex(recipients[i]), encode("ShareParcel", { version: 1, key, share: { index: i + 1, scalar: toHex(scalar) } })));
}

/** Public shares by the commitments that they follow from: the records of a chart have few. */
const known = new WeakMap();

/** A custodian's public share, from the commitments. @param {string[]} commitments @param {number} index from 1 */
export function publicShare(commitments, index) {
  const shares = known.get(commitments) ?? new Map();
  known.set(commitments, shares);
  if (!shares.has(index)) shares.set(index, computedShare(commitments, index));
  return shares.get(index);
}

function computedShare(commitments, index) {
  const [last, ...rest] = commitments.map(fromHex).reverse();
  const place = publicScalar(BigInt(index));
  const point = rest.reduce((value, one) => add(multiply(place, value), one), last);
  require(isPoint(point) && isPoint(fromHex(commitments[0])), "sealing.bad_point", `custodian ${index} has no public share`);
  return point;
}

/** The shared point, from the sound parts of as many custodians as it takes. @param {Map<number, Uint8Array>} parts */
export function combine(parts) {
  const indexes = [...parts.keys()].sort((one, other) => one - other);
  const terms = indexes.map((index) => {
    const point = parts.get(index);
    return indexes.length === 1 ? point : multiply(cachedWeight(index, indexes), point);
  });
  const total = terms.reduce((sum, term) => add(sum, term));
  require(isPoint(total), "sealing.bad_point", "the parts combine to no point of the group");
  return total;
}

const WEIGHTS_MAX = 256;
/** The same custodians answer for all records of a compartment, so their Lagrange coefficients recur. */
const weights = new Map();

function cachedWeight(index, indexes) {
  const name = `${index}/${indexes}`;
  if (weights.size >= WEIGHTS_MAX) weights.clear();
  if (!weights.has(name)) weights.set(name, weightAtZero(index, indexes));
  return weights.get(name);
}

/** @param {number} index @param {number[]} indexes */
function weightAtZero(index, indexes) {
  const others = indexes.filter((other) => other !== index).map((other) => BigInt(other));
  const above = others.reduce((product, other) => (product * other) % ORDER, 1n);
  const below = others.reduce((product, other) => (product * (other - BigInt(index) + ORDER)) % ORDER, 1n);
  return publicScalar(above * power(below, ORDER - 2n));
}

/** @param {bigint} base @param {bigint} exponent */
function power(base, exponent) {
  let result = 1n;
  for (let [square, rest] = [base, exponent]; rest; [square, rest] = [(square * square) % ORDER, rest >> 1n]) {
    if (rest & 1n) result = (result * square) % ORDER;
  }
  return result;
}
