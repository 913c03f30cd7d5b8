// Runs a task with the Vercel AI SDK, and prints its result as JSON. Arguments: the task, and a `Target` of clients.py.
// The SDK exports no telemetry unless an integration is registered.
import { createAnthropic } from "@ai-sdk/anthropic";
import { createOpenAI } from "@ai-sdk/openai";
import { generateObject, ToolLoopAgent, tool } from "ai";
import { z } from "zod";

const [task, target] = [process.argv[2], JSON.parse(process.argv[3])];
const openai = createOpenAI({ baseURL: `${target.url}/openai/v1`, apiKey: target.key });
const anthropic = createAnthropic({ baseURL: `${target.url}/anthropic/v1`, apiKey: target.key });
const model = { responses: openai, chat: openai.chat, messages: anthropic }[target.api](target.model);
const prompt = "What is the weather?";

async function converse() {
  const weather = tool({ inputSchema: z.object({ city: z.string() }), execute: ({ city }) => `rain in ${city}` });
  const agent = new ToolLoopAgent({ model, tools: { weather } });
  return (await (target.stream ? agent.stream({ prompt }) : agent.generate({ prompt }))).text;
}

async function extract() {
  const schema = z.object({ city: z.string(), degrees: z.int().min(-90).max(60) });
  return (await generateObject({ model, schema, prompt })).object;
}

console.log(JSON.stringify(await { converse, extract }[task]()));
