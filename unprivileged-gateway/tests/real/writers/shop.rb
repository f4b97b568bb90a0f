# Logs with Ruby's Logger in its default format, and then dies of an exception with a cause.
require "logger"

def announce(event)
  File.write("events", "#{(Time.now.to_r * 1000).floor} #{File.size("log")} #{event}\n", mode: "a")
end

def charge(order)
  Integer("twelve")
rescue ArgumentError
  raise "cannot charge order #{order}"
end

log = Logger.new($stderr)
announce "debug timed"
log.debug "the cart has 3 items"
announce "info timed"
log.info "order 17 was placed without an error"
announce "warn timed"
log.warn "the stock is low"
announce "error timed"
begin
  charge 18
rescue RuntimeError => error
  log.error error
end
announce "info timed"
log.info "order 19 was placed"
announce "crash"
charge 20
