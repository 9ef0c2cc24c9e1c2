// Follows the log of a function call, and keeps its end.
import { bytesOf } from './state.js';
import { escapedOf } from './values.js';

const LENGTH_MAX = 200_000; // In characters.

function textOfChunk({ text, data, missingBytes }) {
  return missingBytes ? `\n[${bytesOf(missingBytes)} of the log are missing here]\n` : (text ?? escapedOf(data));
}

export class CallLog {
  text = '';
  status = 'Reading…';
  #read;
  #position = {};
  #run = 1;
  #isCut = false;
  #hasEnded = false;

  // read({offset, logId}) returns a ReadLogResponse.
  constructor(read) {
    this.#read = read;
  }

  // Reads what the program has written since the previous call.
  async refresh() {
    if (this.#hasEnded) return;
    try {
      const { chunks = [], nextOffset = 0, endOffset = 0, logId, ended, interrupted } = await this.#read(this.#position);
      const offset = Math.max(nextOffset, endOffset - LENGTH_MAX);
      if (offset > nextOffset) this.#skip();
      else chunks.forEach((chunk) => this.#add(chunk));
      this.#position = { offset, logId };
      this.#hasEnded = Boolean(ended) && offset === Number(nextOffset);
      this.status = [
        this.#isCut && 'This is only the end of the log; lamppost logs prints all of it.',
        interrupted && 'The server crashed during the run, so the last moments may be missing.',
        !this.#hasEnded ? 'Following the log…' : this.text ? 'The log has ended.' : 'The log is empty.',
      ]
        .filter(Boolean)
        .join(' ');
    } catch (error) {
      this.status = error.reason === 'LOG_UNKNOWN' ? 'This server has no log of the call.' : error.message;
    }
  }

  #skip() {
    this.text = '';
    this.#isCut = true;
  }

  #add(chunk) {
    if (chunk.run > this.#run) this.text += `\n[run ${chunk.run}]\n`;
    this.#run = chunk.run ?? this.#run;
    this.text += textOfChunk(chunk);
    this.#isCut ||= this.text.length > LENGTH_MAX;
    this.text = this.text.slice(-LENGTH_MAX);
  }
}
