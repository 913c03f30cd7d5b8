"""The agent clients, each with its default settings.

A `converse` function runs a tool loop on one API and returns the final text. An `extract` function requests a
`Forecast` through chat completions.
"""

import asyncio
import json
import subprocess
from dataclasses import asdict, dataclass
from pathlib import Path

import agents
import anthropic
import openai
import pydantic_ai
from langchain_anthropic import ChatAnthropic
from langchain_core.messages import HumanMessage
from langchain_core.tools import tool
from langchain_openai import ChatOpenAI
from pydantic import BaseModel, Field
from pydantic_ai.models.anthropic import AnthropicModel
from pydantic_ai.models.openai import OpenAIChatModel, OpenAIResponsesModel
from pydantic_ai.providers.anthropic import AnthropicProvider
from pydantic_ai.providers.openai import OpenAIProvider

QUESTION = "What is the weather?"
MESSAGES = [{"role": "user", "content": QUESTION}]

# This is the only client that exports traces by default. The others need variables, which the Rust test clears.
agents.set_tracing_disabled(True)


@dataclass
class Target:
    """What a client calls. `api` is `responses`, `chat` or `messages`."""

    url: str
    key: str
    api: str
    model: str
    stream: bool = False

    @property
    def connection(self) -> dict[str, str]:
        """The only settings that differ from a direct call."""
        return {"base_url": self.url + ("/anthropic" if self.api == "messages" else "/openai/v1"), "api_key": self.key}


class Forecast(BaseModel):
    city: str
    # OpenAI enforces numeric bounds, and Anthropic rejects them.
    degrees: int = Field(ge=-90, le=60)


class Place(BaseModel):
    city: str


def weather(city: str) -> str:
    """Looks up the weather."""
    return f"rain in {city}"


def converse_openai(target: Target) -> str:
    responses = openai.OpenAI(**target.connection).responses
    request = {"model": target.model, "tools": [openai.pydantic_function_tool(Place, name="weather")]}
    turn = {"input": QUESTION}
    while True:
        if target.stream:
            with responses.stream(**request, **turn) as stream:
                response = stream.get_final_response()
        else:
            response = responses.parse(**request, **turn)
        call = response.output[-1]
        if call.type != "function_call":
            return response.output_text
        result = {
            "type": "function_call_output",
            "call_id": call.call_id,
            "output": weather(call.parsed_arguments.city),
        }
        turn = {"input": [result], "previous_response_id": response.id}


def extract_openai(target: Target) -> dict:
    settings = {"response_format": Forecast, "reasoning_effort": "low", "user": "ann@example.com"}
    completion = openai.OpenAI(**target.connection).chat.completions.parse(
        model=target.model, messages=MESSAGES, **settings
    )
    return completion.choices[0].message.parsed.model_dump()


def converse_anthropic(target: Target) -> str:
    runner = anthropic.Anthropic(**target.connection).beta.messages.tool_runner(
        model=target.model,
        max_tokens=1024,
        messages=MESSAGES,
        tools=[anthropic.beta_tool(weather)],
        stream=target.stream,
    )
    return runner.until_done().content[0].text


def langchain_model(target: Target) -> object:
    if target.api == "messages":
        return ChatAnthropic(model=target.model, **target.connection)
    return ChatOpenAI(model=target.model, use_responses_api=target.api == "responses", **target.connection)


def converse_langchain(target: Target) -> str:
    lookup = tool(weather)
    model, history = langchain_model(target).bind_tools([lookup]), [HumanMessage(QUESTION)]
    while (response := model.invoke(history, stream=target.stream)).tool_calls:
        history += [response, *map(lookup.invoke, response.tool_calls)]
    return response.text


def extract_langchain(target: Target) -> dict:
    return langchain_model(target).with_structured_output(Forecast).invoke(QUESTION).model_dump()


async def run_openai_agent(target: Target, output_type: object = None) -> object:
    async with openai.AsyncOpenAI(**target.connection) as client:
        provider = agents.OpenAIProvider(openai_client=client, use_responses=target.api == "responses")
        agent = agents.Agent("forecaster", model=target.model, tools=[agents.function_tool(weather)])
        run = {"starting_agent": agent.clone(output_type=output_type), "input": QUESTION}
        run["run_config"] = agents.RunConfig(model_provider=provider)
        if not target.stream:
            return (await agents.Runner.run(**run)).final_output
        result = agents.Runner.run_streamed(**run)
        async for _ in result.stream_events():
            pass
        return result.final_output


def converse_openai_agents(target: Target) -> str:
    return asyncio.run(run_openai_agent(target))


def extract_openai_agents(target: Target) -> dict:
    return asyncio.run(run_openai_agent(target, Forecast)).model_dump()


async def run_pydantic_agent(target: Target, output_type: object = str) -> object:
    kind, provider = {
        "responses": (OpenAIResponsesModel, OpenAIProvider),
        "chat": (OpenAIChatModel, OpenAIProvider),
        "messages": (AnthropicModel, AnthropicProvider),
    }[target.api]
    model = kind(target.model, provider=provider(**target.connection))
    async with pydantic_ai.Agent(model, tools=[weather], output_type=output_type) as agent:
        if not target.stream:
            return (await agent.run(QUESTION)).output
        async with agent.run_stream(QUESTION) as result:
            return await result.get_output()


def converse_pydantic_ai(target: Target) -> str:
    return asyncio.run(run_pydantic_agent(target))


def extract_pydantic_ai(target: Target) -> dict:
    return asyncio.run(run_pydantic_agent(target, Forecast)).model_dump()


def extract_pydantic_ai_natively(target: Target) -> dict:
    return asyncio.run(run_pydantic_agent(target, pydantic_ai.NativeOutput(Forecast))).model_dump()


def run_vercel(task: str, target: Target) -> object:
    # A module on standard input imports from the working directory, where the packages are installed.
    source = Path(__file__).with_name("vercel.mjs").read_bytes()
    command = ["node", "--input-type=module", "-", task, json.dumps(asdict(target))]
    return json.loads(subprocess.check_output(command, input=source))


def converse_vercel(target: Target) -> str:
    return run_vercel("converse", target)


def extract_vercel(target: Target) -> dict:
    return run_vercel("extract", target)


FRAMEWORKS = [converse_langchain, converse_pydantic_ai, converse_vercel]
CONVERSATIONS = {
    "responses": [converse_openai, converse_openai_agents, *FRAMEWORKS],
    "chat": [converse_openai_agents, *FRAMEWORKS],
    "messages": [converse_anthropic, *FRAMEWORKS],
}
EXTRACTIONS = [
    extract_openai,
    extract_openai_agents,
    extract_langchain,
    extract_pydantic_ai,
    extract_pydantic_ai_natively,
    extract_vercel,
]
