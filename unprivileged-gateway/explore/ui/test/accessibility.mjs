// Checks the accessibility of a page with axe-core.
import axeCore from 'axe-core';

/** Runs in the page. A list is dimmed whenever its refresh is slow, so its contrast would depend on the load. */
function disableDimming() {
  const sheet = new CSSStyleSheet();
  sheet.replaceSync('.dimmed { opacity: 1 !important; transition: none !important }');
  document.adoptedStyleSheets.push(sheet);
}

/** Returns the findings of axe-core in a tab. */
export async function axe(page) {
  await page.evaluate(disableDimming);
  await page.evaluate(axeCore.source);
  const { violations } = await page.evaluate(() => globalThis.axe.run(document, { resultTypes: ['violations'] }));
  const elements = (violation) => violation.nodes.slice(0, 3).map((node) => node.html);
  return violations.map((violation) => `${violation.id}: ${elements(violation).join(', ')} (${violation.help})`);
}
