# A hump of water off north-east Japan crosses the North Pacific. Not for navigation or warnings.
equation: shallow-water
medium: north-pacific
degrees: true
origin: [0, 120]
spacing: 0.0833333333333
duration: 36000
pictures: 20
bumps:
  - {at: [38.1, 143.2], radius: 0.7, height: 5}
gauges:
  - {name: Open sea, at: [38.7, 148.7]}
  - {name: Guam, at: [13.8, 144.8]}
  - {name: Wake, at: [19.5, 166.5]}
  - {name: Adak, at: [51.2, -176.7]}
  - {name: Midway, at: [28.5, -177.7]}
  - {name: Oahu, at: [21.8, -158.3]}
  - {name: Crescent City, at: [41.7, -124.8]}
