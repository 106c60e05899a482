// The English texts of the menu entries and tasks about withheld letters.

export default {
  "letters.nav": "Withheld letter",
  "letters.title": "Withheld letter",
  "my-letters.nav": "Letters to your doctors",
  "my-letters.title": "Letters to your doctors",
  "my-letters.summary": "Let a doctor read one letter that mentions a sensitive topic.",
  "my-letters.task": "A doctor cannot read a letter about you",
};
