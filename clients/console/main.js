// Starts the page on a real cluster, and keeps it up to date.
import { placeOfAddress } from './address.js';
import { Backend } from './backend.js';
import { ConflictsView } from './conflicts.js';
import { byId } from './elements.js';
import { FunctionsView } from './functions.js';
import { headlineOf } from './health.js';
import { KeysView } from './keys.js';
import { OverviewView } from './overview.js';
import { Page, TIMELINE } from './page.js';
import { isPair } from './state.js';

const INTERVAL_MS = 1000;
const TIMELINE_INTERVAL_MS = 500;

const backend = new Backend();
const { lessons, allowsFaults } = await backend.open().catch((error) => {
  byId('headline').textContent = error.message;
  throw error;
});
const page = new Page(backend);
page.judge = headlineOf;
backend.onchange = () => page.state && page.render();
page.views.push(new OverviewView(page), new KeysView(page), new ConflictsView(page), new FunctionsView(page));
if (Object.keys(placeOfAddress()).length > 0) page.saved.view = 'Keys';
page.saved.view ??= allowsFaults ? TIMELINE : page.views[0].name;
// A hidden page does not poll the nodes, so its verdict is old when the page becomes visible again.
document.addEventListener('visibilitychange', () => {
  page.markOutdated('The page was in the background.');
  if (!document.hidden) page.refresh();
});
await page.refresh();
// A lesson injects faults, and deletes its keys.
if (allowsFaults && page.state?.nodes.length >= 3 && !isPair(page.state)) page.lessons.load(lessons);
for (;;) {
  if (!document.hidden) await page.refresh();
  else if (!page.view) await backend.trace();
  await new Promise((wake) => {
    setTimeout(wake, page.view || page.state?.isSampled ? INTERVAL_MS : TIMELINE_INTERVAL_MS);
  });
}
