// Runs axe on the page, or returns null if axe has not been loaded there.
// Each line of `passedStyles` is a text style whose contrast axe has already accepted.
//
// Measuring contrast takes more than half of axe's time, and a few styles account for all of the portal's text. So axe measures
// a text only if its kind of element, its font, its colour or one of the backgrounds behind it is new.
// oxlint-disable-next-line no-unused-expressions -- Playwright calls the function that this file evaluates to.
async ({ runOnly, passedStyles }) => {
  if (!globalThis.axe) return null;
  const [passed, measured, backgrounds] = [new Set(passedStyles.split("\n")), new Set(), new Map()];
  const backgroundOf = (element) => {
    if (!element) return "";
    if (!backgrounds.has(element)) {
      const { backgroundColor, backgroundImage, opacity, mixBlendMode } = getComputedStyle(element);
      const layer = `${backgroundColor} ${backgroundImage} ${opacity} ${mixBlendMode};`.replace("rgba(0, 0, 0, 0) none 1 normal;", "");
      backgrounds.set(element, backgroundOf(element.assignedSlot ?? element.parentElement ?? element.getRootNode().host) + layer);
    }
    return backgrounds.get(element);
  };
  const styleOf = (element) => {
    const { color, fontSize, fontWeight, textShadow, position } = getComputedStyle(element);
    return [element.localName, element.classList, color, fontSize, fontWeight, textShadow, position, backgroundOf(element)].join();
  };
  const contrastRule = axe._audit.rules.find(({ id }) => id === "color-contrast");
  const hasVisibleText = contrastRule.matches;
  contrastRule.matches = (element, ...context) => {
    if (![...element.childNodes].some((child) => child.data?.trim()) && !element.matches("input, select, textarea, slot") && !element.shadowRoot) return false;
    const style = styleOf(element);
    return !passed.has(style) && hasVisibleText(element, ...context) && Boolean(measured.add(style));
  };
  try {
    // By default, axe also parses all styles for a rule that these tests do not run.
    const { violations, incomplete } = await axe.run(document, {
      runOnly, resultTypes: ["violations", "incomplete"], selectors: false, elementRef: true, preload: { assets: ["media"] },
    });
    const doubtful = [...violations, ...incomplete].filter(({ id }) => id === contrastRule.id).flatMap(({ nodes }) => nodes);
    for (const { element } of doubtful) measured.delete(styleOf(element));
    return {
      violations: violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ element }) => element?.outerHTML.slice(0, 300))}`),
      passedStyles: [...measured],
    };
  } finally {
    contrastRule.matches = hasVisibleText;
  }
}
