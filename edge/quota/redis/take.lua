-- Changes one token bucket; quota.Call describes the arguments. Durations are in nanoseconds.
-- The value is the time of the last change in microseconds, and the bucket's debt at that time.
-- Lua's numbers could not hold their sum exactly.
local interval, window, max_debt = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local debt, charge, least, most = tonumber(ARGV[4]), tonumber(ARGV[5]), tonumber(ARGV[6]), tonumber(ARGV[7])

local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]

-- With pcall, a value of another type is overwritten and does not fail every call.
local value = redis.pcall('GET', KEYS[1])
if type(value) == 'string' then
  local changed, stored = string.match(value, '^(%d+) (%d+)$')
  if changed then
    -- After a failover, the clock may be behind that of the last master.
    debt = math.max(stored - math.max(now - changed, 0) * 1000, 0)
  end
end

debt = math.min(math.max(debt + charge * interval, 0), max_debt)
local granted = math.min(math.floor((window - debt) / interval), most)
if granted < math.max(least, 1) then
  granted = 0
end
debt = debt + granted * interval

-- A key expires a second after its bucket is full.
redis.call('SET', KEYS[1], string.format('%.0f %.0f', now, debt), 'PX', string.format('%.0f', debt / 1000000 + 1000))
return { granted, debt }
