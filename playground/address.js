// Keeps the address of the page current, within the browsers' limits on how often a page may change its address.

// Safari allows the fewest changes: 100 in 30 seconds.
const BURST_MAX = 30;
const INTERVAL_MS = 500;

export class Address {
  #read;
  #credit = BURST_MAX; // The number of changes that may follow at once.
  #creditAt = 0;
  #isDue = false;

  // read() returns the wanted text after "#", or undefined to leave the address as it is.
  constructor(read) {
    this.#read = read;
    // To copy the address, the reader leaves the page for the address bar.
    for (const kind of ['blur', 'beforeunload']) addEventListener(kind, () => this.#write());
  }

  // Follows a change at once, unless there have been too many.
  update() {
    const now = performance.now();
    this.#credit = Math.min(BURST_MAX, this.#credit + (now - this.#creditAt) / INTERVAL_MS);
    this.#creditAt = now;
    if (this.#credit >= 1) this.#write();
    else this.updateSoon();
  }

  // Follows a change that will be followed by many others. Leaves credit for `update`.
  updateSoon() {
    if (this.#isDue) return;
    this.#isDue = true;
    setTimeout(() => {
      this.#isDue = false;
      this.update();
    }, 2 * INTERVAL_MS);
  }

  #write() {
    const wanted = this.#read();
    if (wanted === undefined || location.hash === `#${wanted}`) return;
    --this.#credit;
    history.replaceState(null, '', `#${wanted}`);
  }
}
