# The event calendar. Jenkins scales out before each event, and back in after it. Replace [] with entries such as:
# - {name: spring-show, start: 2027-03-05 18:00, end: 2027-03-05 23:00, tiers: {web: 6, db: 5}}
[]
