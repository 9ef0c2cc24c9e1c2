// Starts the page on a real cluster, and keeps it up to date.
import { Backend } from './backend.js';
import { byId } from './elements.js';
import { FunctionsTab } from './functions.js';
import { OperationsTab } from './operations.js';
import { Page } from './page.js';

const INTERVAL_MS = 500;
const SAMPLED_INTERVAL_MS = 4000; // Under load, the page asks the nodes less often.

const backend = new Backend();
const lessons = await backend.open().catch((error) => {
  byId('agreement').textContent = error.message;
  throw error;
});
const page = new Page(backend);
page.tabs.push(new FunctionsTab(page), new OperationsTab(page));
await page.refresh();
if (!page.state?.isReadOnly && page.state?.nodes.length >= 3) page.lessons.load(lessons);
for (;;) {
  if (!document.hidden) await page.refresh();
  await new Promise((wake) => {
    setTimeout(wake, page.state?.isSampled ? SAMPLED_INTERVAL_MS : INTERVAL_MS);
  });
}
