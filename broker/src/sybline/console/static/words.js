// A job queue's pages use a job team's words for the broker's terms.

const JOB_WORDS = {
  "ready and blocked messages": "waiting jobs",
  "ready or blocked": "waiting",
  "old unacked": "running long",
  "made ready": "made due",
  "dead letter": "failed job",
  message: "job",
  group: "tenant",
  consumer: "worker",
  unacked: "running",
  redrive: "retry",
  redriven: "retried",
  moved: "retried",
};
const TERM = new RegExp(String.raw`\b(${Object.keys(JOB_WORDS).join("|")})(?=s?\b)`, "gi");
let isOn = false;

/** Choose the words of the current page. `main.js` resets them for each one. */
export const speakOfJobs = (speaks) => (isOn = speaks);

export const speaksOfJobs = () => isOn;

/** Return one of our own texts in a job team's words. It must contain no name that a user has chosen. */
export const inJobWords = (text) =>
  text.replace(TERM, (term) => {
    const word = JOB_WORDS[term.toLowerCase()];
    return term === term.toLowerCase() ? word : word[0].toUpperCase() + word.slice(1);
  });

/** The same if the current page speaks of jobs. */
export const inWords = (text) => (isOn ? inJobWords(text) : text);

/** As `inWords` for a template, whose values stay as they are: t`Pause group ${name}`. */
export const t = (texts, ...values) => String.raw({ raw: texts.map(inWords) }, ...values);

/** Return the columns of a table with their titles in the page's words. */
export const titled = (columns) => Object.fromEntries(Object.entries(columns).map(([key, kind]) => [inWords(key), kind]));
