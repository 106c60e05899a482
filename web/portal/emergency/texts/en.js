// The words of signing an emergency, on both persons' devices.

export default {
  "sign.who": "Requested by",
  "sign.whose": "Whose chart",
  "sign.compare": "Check that your colleague's screen shows the same digits.",
  "sign.why": "Why",
  "sign.until": "Open until",
  "sign.means": "The patient will see who opened the chart, including you. Another institution reviews whether the access was justified.",
  "sign.button": "Sign",
  "sign.waits": "Your colleague signs on their own device. Leave this page open until then.",
  "sign.done": "Signed. The chart opens on your colleague's screen: you can close this page.",
  "sign.done.first": "The emergency is declared. The chart opens on your screen: you can close this page.",
  "sign.code": "The code on your colleague's screen",
  "sign.show": "Show the request",

  "glass.reason.danger-to-life": "A life is in danger",
  "glass.reason.cannot-be-asked": "The patient cannot be asked, and it cannot wait",
  "glass.reason.danger-to-others": "Others are in danger",

  "refused.staffroom.unknown_code": "No request has this code. It is mistyped, or it expired after ten minutes. Compare it with the other screen, or start again.",
  "refused.attestation.not_independent": "It takes two different people, and one of them has signed already. Ask another licensed colleague.",
  "refused.attestation.wrong_draft": "This key belongs to someone else. The clinician who started the request signs here, and the colleague signs on their own device.",
  "refused.attestation.bad_signature": "The second signature is for something else. Begin again.",
  "refused.credential.unknown": "No licence is bound to this key. Use the one that was shown when the licence was issued, or ask another licensed colleague.",
  "refused.credential.expired": "This licence has expired. Ask another licensed colleague.",
  "refused.credential.revoked": "This licence was revoked. Ask another licensed colleague.",
  "refused.credential.key_not_bound": "The licence is bound to another key. Use the one that was shown when it was issued.",
  "refused.emergency.bad_period": "The request expired before both of you had signed. The chart was not opened. Start again.",
  "refused.emergency.too_many": "You already have four active emergency declarations for this chart. Go to the chart.",
};
