-- The globals of scripts: the part of Redis's Lua 5.1 that rate limiters need.
--
-- Luau cannot interrupt its built-in functions, so those that could take long are wrapped. Scripts get no metatables and
-- no coroutines, and every table that outlives a call is frozen or out of their reach.

local host = ...
local command, abort, MAX_VALUES = host.command, host.abort, host.MAX_VALUES

-- Maximum product of the lengths of a text and a pattern, which bounds the work between two steps of a match.
local MAX_MATCH_WORK = 2 ^ 20

-- The state of the call in progress, which `run` resets.
local max_string_bytes, seed, failed_line, right_operand

local function pick(library, names)
	local picked = {}
	for name in string.gmatch(names, "%S+") do
		picked[name] = assert(library[name], name)
	end
	return picked
end

-- Strings

local function check_length(length)
	if length > max_string_bytes then
		abort(max_string_bytes .. " bytes in a string")
	end
end

local function checked(text, ...)
	check_length(#text)
	return text, ...
end

-- Converts a number to text with the 14 digits of Lua 5.1, and leaves other values unchanged.
local function printed(value)
	return if type(value) == "number" then string.format("%.14g", value) else value
end

local function to_string(value)
	local kind = type(value)
	-- An address would differ between calls.
	return if kind == "table" or kind == "function" then kind .. ": 0x0" else tostring(printed(value))
end

-- A script's `a .. b` is compiled as `a .. joiner .. b`, which Lua evaluates from the right.
local joiner = {}
setmetatable(joiner, {
	__concat = function(left, right)
		if left == joiner then
			right_operand = right
			return joiner
		end
		return checked(printed(left) .. printed(right_operand))
	end,
})

local function check_count(count)
	if count > MAX_VALUES then
		abort(MAX_VALUES .. " results of a function")
	end
end

local function counted(...)
	check_count(select("#", ...))
	return ...
end

-- Luau rejects a `%` before anything but a digit or `%`. Lua 5.1 drops it, or takes a final one for a zero byte.
local function unescaped(character)
	if character == "" then
		return "\0"
	end
	return if character == "%" or tonumber(character) then nil else character
end

-- Makes a replacement of `gsub` print its numbers and read its escapes as Lua 5.1 does.
local function adapted(replacement)
	local kind = type(replacement)
	if kind == "string" and string.find(replacement, "%", 1, true) then
		return (string.gsub(replacement, "%%(.?)", unescaped))
	elseif kind ~= "function" and kind ~= "table" then
		return printed(replacement)
	end
	return function(...)
		return printed(if kind == "table" then replacement[...] else replacement(...))
	end
end

local strings = {}
for name, convert in pick(string, "len lower reverse sub upper") do
	strings[name] = function(text, ...)
		return convert(printed(text), ...)
	end
end
for name, search in pick(string, "find gmatch gsub match") do
	strings[name] = function(text, pattern, ...)
		text, pattern = printed(text), printed(pattern)
		if string.len(text) * string.len(pattern) > MAX_MATCH_WORK then
			abort(MAX_MATCH_WORK .. " for the length of a text times that of a pattern")
		end
		if name == "gsub" then
			local replacement, most = ...
			return checked(search(text, pattern, adapted(replacement), most))
		end
		return search(text, pattern, ...)
	end
end
strings.gfind, strings.char = strings.gmatch, string.char

function strings.byte(text, ...)
	return counted(string.byte(printed(text), ...))
end

function strings.rep(text, count)
	return checked(string.rep(printed(text), count))
end

function strings.format(template, ...)
	template = printed(template)
	local values, index = table.pack(...), 0
	for conversion in string.gmatch(template, "%%[-+ #%d.]*(.?)") do
		if conversion == "*" then
			error("invalid option '%*' to 'format'")
		elseif conversion ~= "%" then
			index += 1
			if conversion == "s" or conversion == "q" then
				values[index] = printed(values[index])
			end
		end
	end
	return checked(string.format(template, unpack(values, 1, values.n)))
end

getmetatable("").__index = strings

-- Tables

local tables = pick(table, "foreach foreachi getn insert maxn remove")

function tables.concat(list, separator, first, last)
	local texts = {}
	for index = math.modf(first or 1), math.modf(last or #list) do
		texts[#texts + 1] = printed(list[index]) or false
	end
	return checked(table.concat(texts, printed(separator)))
end

local function is_less(left, right)
	return left < right
end

function tables.sort(list, compare)
	-- Only a comparison in Lua counts as a step.
	local order = compare or is_less
	table.sort(list, function(left, right)
		return order(left, right)
	end)
end

-- Numbers

local maths = pick(
	math,
	"abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log10 max min modf pi pow rad sin \z
	sinh sqrt tan tanh"
)
maths.mod = math.fmod

-- Lua 5.1 ignores a base.
function maths.log(number)
	return math.log(number)
end

function maths.randomseed(chosen)
	math.randomseed(chosen)
	seed = nil
end

-- Luau's own bounds must fit into 32 bits.
function maths.random(low, high)
	if seed then
		maths.randomseed(seed)
	end
	if not low then
		return math.random()
	end
	low, high = math.modf(high and low or 1), math.modf(high or low)
	assert(low <= high, "bad argument to 'random' (interval is empty)")
	return low + math.floor(math.random() * (high - low + 1))
end

local function signed(bits)
	return if bits >= 2 ^ 31 then bits - 2 ^ 32 else bits
end

-- Converts an operand as Redis does: it adds 2^52 + 2^51, and takes the low 32 bits of the sum's representation. That
-- rounds a fraction to the nearest even integer, whereas `bit32` truncates it.
local function operand(number)
	if number % 1 == 0 and math.abs(number) < 2 ^ 51 then
		return number
	end
	return (string.unpack("<I4", string.pack("<d", number + (2 ^ 52 + 2 ^ 51))))
end

local bit = {}
for name, convert in { tobit = bit32.bor, bnot = bit32.bnot, bswap = bit32.byteswap } do
	bit[name] = function(bits)
		return signed(convert(operand(bits)))
	end
end
for name, combine in pick(bit32, "band bor bxor") do
	bit[name] = function(...)
		local operands = table.pack(...)
		for index = 1, math.max(operands.n, 1) do
			operands[index] = operand(operands[index])
		end
		return signed(combine(unpack(operands)))
	end
end

local shifts = pick(bit32, "arshift lshift rshift")
shifts.rol, shifts.ror = bit32.lrotate, bit32.rrotate
for name, shift in shifts do
	bit[name] = function(bits, count)
		return signed(shift(operand(bits), bit32.band(operand(count), 31)))
	end
end

function bit.tohex(bits, digits)
	digits = bit.tobit(digits or 8)
	local text = string.format(if digits < 0 then "%08X" else "%08x", bit32.bor(operand(bits)))
	return string.sub(text, 9 - math.min(math.abs(digits), 8))
end

-- Errors

local function abort_if_out_of_memory(problem)
	if problem == "not enough memory" then
		abort()
	end
end

local function caught(handle, is_ok, ...)
	if is_ok then
		return true, ...
	end
	local problem = ...
	abort_if_out_of_memory(problem)
	if type(problem) == "string" then
		check_length(#problem)
	end
	return false, (handle(problem))
end

local function error_text(problem)
	return if type(problem) == "table" and type(problem.err) == "string" then problem.err else problem
end

-- Records the script's innermost line before the stack unwinds.
local function locate(problem)
	for level = 2, 8 do
		local source, line = debug.info(level, "sl")
		if source == "user_script" then
			failed_line = line
			break
		end
	end
	return problem
end

local function describe(problem)
	if type(problem) == "table" then
		return if type(problem.err) == "string" then problem.err else "ERR unknown error"
	end
	return "ERR " .. string.gsub(to_string(problem), "^library:%d+:", "user_script:" .. failed_line .. ":")
end

-- The table `redis`

local redis = {
	LOG_DEBUG = 0,
	LOG_VERBOSE = 1,
	LOG_NOTICE = 2,
	LOG_WARNING = 3,
	REPL_ALL = 3,
	REDIS_VERSION = "8.8.0",
	REDIS_VERSION_NUM = 0x080800,
}

local function fail(reason)
	error({ err = "ERR " .. reason })
end

function redis.call(...)
	local reply, is_error = command(...)
	if is_error then
		error(reply)
	end
	return reply
end

function redis.pcall(...)
	return (command(...))
end

function redis.status_reply(text, ...)
	if type(text) ~= "string" or select("#", ...) > 0 then
		return { err = "ERR wrong number or type of arguments" }
	end
	return { ok = text }
end

function redis.error_reply(...)
	local reply = redis.status_reply(...)
	if reply.err then
		return reply
	end
	-- A single word is a message without a code.
	local text = string.match(reply.ok, "^%-?(.-)[\r\n]*$")
	return { err = checked(if string.find(text, " ", 1, true) then text else "ERR " .. text) }
end

function redis.sha1hex(...)
	if select("#", ...) ~= 1 then
		fail("wrong number of arguments")
	end
	local text = printed(...)
	return host.sha1hex(if type(text) == "string" then text else "")
end

function redis.log(level, ...)
	level = tonumber(level)
	if select("#", ...) == 0 then
		fail("redis.log() requires two arguments or more.")
	elseif not level then
		fail("First argument must be a number (log level).")
	elseif not (level >= redis.LOG_DEBUG and level <= redis.LOG_WARNING) then
		fail("Invalid log level.")
	end
	local words = {}
	for _, word in { ... } do
		table.insert(words, to_string(word))
	end
	host.log(math.floor(level), table.concat(words, " "))
end

function redis.setresp(version)
	version = tonumber(version)
	if version ~= 2 and version ~= 3 then
		fail("RESP version must be 2 or 3.")
	end
	host.set_resp3(version == 3)
end

-- Every write is replicated, and always as its effect.
function redis.replicate_commands()
	return true
end

function redis.set_repl(targets)
	if targets ~= redis.REPL_ALL then
		host.lack("writes that are not replicated")
	end
end

-- The environment

local globals = pick(_G, "assert error ipairs next pairs rawequal rawget rawset select tonumber type")
globals.string, globals.table, globals.math = table.freeze(strings), table.freeze(tables), table.freeze(maths)
globals.redis, globals.server, globals.bit = table.freeze(redis), redis, table.freeze(bit)
globals.tostring, globals._VERSION, globals[host.JOINER] = to_string, "Lua 5.1", table.freeze(joiner)

function globals.unpack(...)
	return counted(unpack(...))
end

function globals.pcall(...)
	return caught(error_text, pcall(...))
end

function globals.xpcall(body, handle)
	return caught(handle, pcall(body))
end

-- The globals that only Redis has. A script must not mistake their absence for an ordinary error.
local lacking = string.split(
	"cjson cmsgpack collectgarbage coroutine gcinfo getfenv getmetatable load loadstring newproxy os setfenv \z
	setmetatable struct",
	" "
)

local environment = table.freeze(setmetatable({}, { __index = globals }))
globals._G = environment
setmetatable(globals, {
	__index = function(_, name)
		if table.find(lacking, name) then
			host.lack("'" .. name .. "'")
		end
		error("Script attempted to access nonexistent global variable '" .. to_string(name) .. "'", 2)
	end,
})

-- Returns the script's result, or else an error and its line.
local function run(script, keys, arguments, string_limit, random_seed)
	globals.KEYS, globals.ARGV = keys, arguments
	max_string_bytes, seed, failed_line, right_operand = string_limit, random_seed, 0, nil

	local is_ok, result = xpcall(script, locate)
	if is_ok then
		return result
	end
	abort_if_out_of_memory(result)
	return describe(result), failed_line
end

return environment, run
