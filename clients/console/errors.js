// Turns a failed request into an error for the reader: who has failed, whether anything may have changed, and what to do
// on this page. No side effects.
//
// Each error has `isUncertain` (a change may have taken effect), and may have the `reason` of docs/reference/api.md.
// `isUnavailable` means that other requests to the same target would fail, too.

const READS = /\/(Get\w*|List\w+|Scan|Status|Explain|ReadLog)$/;
const SILENT_CODES = ['unavailable', 'deadline_exceeded', 'canceled', 'unknown'];

// The nodes' own messages for these reasons are advice for programs.
const CAUSES = {
  NO_PRIMARY: 'cannot reach a primary',
  PRIMARY_LOST: 'has lost contact with the primary',
  SHUTTING_DOWN: 'is shutting down',
};

const failure = (message, facts) => Object.assign(new Error(message), { isUncertain: false, ...facts });
const sentence = (text) => text.trim().replace(/\.?$/, '.');

export const consoleDown = (path) =>
  failure('lamppost console is not responding. Restart it, and open its new address.', {
    isConsoleDown: true,
    isUnavailable: true,
    isUncertain: path.includes('/lamppost.') && !READS.test(path),
  });

// The console has not forwarded the request.
export const refusedByConsole = (status, text) => failure(sentence(text), { isConsoleDown: status === 401 });

// `target` is the name of a node or server, and the last argument its error in the Connect protocol. `detail` keeps the
// original message.
export function failureOf(target, path, { code, message = code, details }) {
  const reason = details?.find((each) => each.debug?.reason)?.debug.reason;
  const isRead = READS.test(path);
  const cause = reason ? CAUSES[reason] : SILENT_CODES.includes(code) && 'did not respond';
  const facts = { reason, detail: message };
  if (!cause) {
    const isUncertain = !isRead && (code === 'unknown' || code === 'deadline_exceeded' || reason === 'STORAGE_FAILED');
    const advice = code === 'permission_denied' ? ' Start the console with credentials that allow it.' : '';
    const verb = isUncertain ? 'could not confirm' : 'rejected';
    return failure(`${target} ${verb} the request: ${sentence(message)}${advice}`, { ...facts, isUncertain });
  }
  const advice = isRead
    ? '. Try again once it is available.'
    : ', so the change may or may not have taken effect. Check that on this page before you try again.';
  return failure(`${target} ${cause}${advice}`, { ...facts, isUnavailable: true, isUncertain: !isRead });
}
