import{d as x,f as o}from"./chunk-JTAJUZZD.js";import{b as d}from"./chunk-II6BDV4M.js";import{n as p,p as a,q as c,u as y}from"./chunk-XDMOAFPK.js";async function u(t,e,n){let{json:s,...m}=n,f=s===void 0?{}:{raw:o(s),headers:{"content-type":"application/json"}},r=await y(t,e,{...m,...f}),i=await r.text();return a(i===""?void 0:p(x(i)),c(e,r))}function J(t,e,n){return u(t,e,n)}function M(t,e,n=""){return`ferromq apply${n} -f - <<'EOF'
${d(o({[t]:[e]}))}
EOF`}export{u as a,J as b,M as c};
