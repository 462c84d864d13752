/** Write the traffic and sales report for a day (default: yesterday) or an event. See dailyReport.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'daily-report', minutes: 30, parameters: [
        day: params.DAY, event: params.EVENT, mail: !params.DAY && !params.EVENT,
    ]] + settings)
}
